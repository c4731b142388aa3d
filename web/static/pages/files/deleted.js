// The objects below a directory that a delete marker hides.
import { request } from '../../lib/api.js'
import { add, h } from '../../lib/dom.js'
import { Table } from '../../lib/table.js'
import { button, card, cardHead, when } from '../../lib/widgets.js'
import { fileURL } from './gateway.js'
import { showObjectVersions } from './objectversions.js'
import { join, pathOf, showPath } from './paths.js'

/** @typedef {{path: string, raw_path?: string, time: string}} Deleted */

// The server looks at 1,000 keys in one request. A search makes this many before it asks to go on.
const requestsPerSearch = 20

/**
 * @param {HTMLElement} root
 * @param {import('./actions.js').Place} place
 * @param {AbortSignal} signal
 */
export async function showDeleted(root, { source, path }, signal) {
  /** @type {Deleted[]} */
  const found = []
  let from = ''
  const table = new Table(/** @type {import('../../lib/table.js').TableOptions<Deleted>} */ ({
    noun: ['deleted object', 'deleted objects'],
    key: object => object.path,
    searchText: object => showPath(object.path),
    sort: 'Path',
    empty: 'No deleted object was found in or below this directory.',
    columns: [
      {
        title: 'Path', class: 'name', sortBy: object => showPath(object.path),
        cell: object => [showPath(object.path), h('div', { class: 'narrow soft' }, when(object.time))],
      },
      { title: 'Deleted', class: 'minor', sortBy: object => Date.parse(object.time), cell: object => when(object.time) },
      { title: 'Actions', class: 'actions', cell: object => button('Versions and lock…', () => showObjectVersions(source, join(path, object.path)), 'link') },
    ],
  }))
  const search = async () => {
    further.hidden = true
    try {
      for (let i = 0; i === 0 || from && i < requestsPerSearch; i++) {
        const response = await request('GET', `${fileURL(source, path)}?object-versions=deleted&from=${from}`, { signal })
        /** @type {{deleted: Deleted[], next?: string}} */
        const { deleted, next = '' } = await response.json()
        found.push(...deleted.map(object => ({ ...object, path: pathOf(object) })))
        from = next
      }
    } finally {
      table.setRows([...found])
      further.hidden = !from
    }
  }
  const further = h('p', { class: 'banner warn' }, 'Not all objects have been searched yet. ', button('Search further', search, 'link'))
  add(root, card(cardHead('Deleted objects'), further, table.element))
  await search()
}
