// The files of a file system: now, in a version, in a copy at a remote, or what changed since a version.
import { call } from '../../lib/api.js'
import { add, h } from '../../lib/dom.js'
import { dateTime } from '../../lib/format.js'
import { filesLink, mediumLink, remoteLink, titleQuery } from '../../lib/links.js'
import { fetchPermissions } from '../../lib/permissions.js'
import { findVersion, listVersions, versionLabel } from '../../lib/versions.js'
import { pageHead, select } from '../../lib/widgets.js'
import { marks } from '../media/marks.js'
import { showChanges } from './changes.js'
import { showDeleted } from './deleted.js'
import { showDirectory } from './directory.js'
import { parseAddress, showPath } from './paths.js'

/** @typedef {import('./actions.js').Place} Place */
/** @typedef {import('../../lib/types.js').Version} Version */

/**
 * @param {Place} place
 * @param {string} query stays in each link
 */
function breadcrumbs({ medium, name, path, remote, title }, query) {
  const elements = path ? path.split('/') : []
  return h('span', { class: 'crumbs' },
    remote
      ? h('a', { class: 'parent', href: remoteLink(remote) }, `Copies at ${remote}`)
      : h('a', { class: 'parent', href: mediumLink(medium) }, `Details of ${medium}`),
    h('a', { href: filesLink(name) + query }, title || name),
    elements.map((element, i) => [
      h('span', { class: 'soft' }, ' / '),
      h('a', { href: filesLink(name, elements.slice(0, i + 1).join('/')) + query }, showPath(element)),
    ]))
}

/**
 * @param {string} label
 * @param {string} none the text of the first option
 * @param {string} prefix the text before the other options
 * @param {Version[]} versions
 * @param {string} chosen
 * @param {(version: string) => string} link
 */
function versionPicker(label, none, prefix, versions, chosen, link) {
  /** @type {Array<[string, string]>} */
  const options = versions.map(version => [versionLabel(version), `${prefix} ${versionLabel(version)} (${dateTime(version.time)})`])
  const version = findVersion(versions, chosen)
  return select(label, [['', none], ...options], version ? versionLabel(version) : '', value => { location.hash = link(value) })
}

/** @type {import('../../lib/types.js').Page} */
export async function filesPage({ root, signal, rawArgument, params, setSection }) {
  const { name, path } = parseAddress(rawArgument)
  const [medium, version = '', remote] = name.split('@')
  setSection(remote ? 'remotes' : 'fs')
  const buttons = h('div', { class: 'row' })
  if (remote) {
    const copy = { medium, name, path, version, remote, source: name, title: params.get('title') ?? '' }
    add(root, pageHead(breadcrumbs(copy, titleQuery(copy.title))))
    return showDirectory(root, buttons, copy, signal)
  }
  const since = params.get('since') ?? ''
  const query = (/** @type {string} */ from) => from ? `?since=${encodeURIComponent(from)}` : ''
  const [{ versions }, record, found] = await Promise.all([
    listVersions(medium, signal), call('VolumeService/GetVolume', { name: medium }, signal), fetchPermissions([medium], [], signal),
  ])
  const [permissions] = found.values()

  // Requests use a version's number: "last" can mean another version by the time the user acts.
  const pin = (/** @type {string} */ label) => label === 'cur' ? '' : findVersion(versions, label)?.number ?? label
  const place = { medium, name, path, version: pin(version), source: pin(version) ? `${medium}@${pin(version)}` : medium, permissions }

  const pickers = versions.length > 0 && h('div', { class: 'row pickers' },
    versionPicker('Version', 'Current state', 'Version', versions, version, to => filesLink(to ? `${medium}@${to}` : medium, path) + query(since)),
    versionPicker('Compare', 'All files', 'Changes since', versions, since, from => filesLink(name, path) + query(from)))
  add(root, pageHead([breadcrumbs(place, query(since)), h('span', { class: 'marks' }, marks({ ...record, permissions }))], buttons))
  if (params.has('deleted')) {
    add(buttons, h('a', { class: 'button', href: filesLink(name, path) }, 'All files'))
    return showDeleted(root, place, signal)
  }
  add(root, pickers)
  await (since ? showChanges(root, place, pin(since) || since, signal) : showDirectory(root, buttons, place, signal))
}
