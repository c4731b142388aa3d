// The key browser of a database, of one of its versions, or of a copy at a remote.
import { call, UserError } from '../../lib/api.js'
import { escaped, unescaped } from '../../lib/binary.js'
import { add, fill, h } from '../../lib/dom.js'
import { dateTime, plural } from '../../lib/format.js'
import { keysLink, mediumLink, remoteLink } from '../../lib/links.js'
import { explain } from '../../lib/toast.js'
import { attempt, card, pageHead, select, when } from '../../lib/widgets.js'
import { Pager, span } from './pager.js'
import { excerpt, showValue, sizeOf } from './value.js'

/** @typedef {import('./value.js').Key} Key */
/** @typedef {import('../../lib/types.js').Version} Version */

const pageSize = 50
// The server looks at 10,000 keys in one call. A search makes this many before it asks to go on.
const callsPerPage = 20
const shownNameLength = 200

/**
 * @param {string} database
 * @param {string} shown the version as the address names it
 * @param {Version[]} versions
 * @returns {HTMLElement}
 */
function versionPicker(database, shown, versions) {
  /** @type {Array<[string, string]>} */
  const options = versions.filter(version => !version.internal && !version.deleting).reverse().map(({ number, name, time }) =>
    [name === shown ? name : number, `Version ${number}${name ? ` (${name})` : ''}, ${dateTime(time)}`])
  if (shown && !options.some(([value]) => value === shown)) options.unshift([shown, `Version ${shown}`])
  return select('Version', [['', 'Current state'], ...options], shown, version => { location.hash = keysLink(version ? `${database}@${version}` : database) })
}

/**
 * Collects a page of the keys that match.
 * @param {object} request
 * @param {string} cursor
 * @param {AbortSignal} signal
 * @returns {Promise<{keys: Key[], cursor: string, total: number}>}
 */
async function findKeys(request, cursor, signal) {
  /** @type {Key[]} */
  const keys = []
  for (let calls = 1; ; calls++) {
    const page = await call('InsightService/ListKeys', { ...request, cursor, limit: pageSize - keys.length }, signal)
    keys.push(...page.keys ?? [])
    cursor = page.cursor ?? ''
    if (!cursor || keys.length === pageSize || calls === callsPerPage) return { keys, cursor, total: Number(page.total ?? 0) }
  }
}

/**
 * @param {Key[]} keys
 * @param {(key: Key) => void} open
 * @returns {HTMLElement}
 */
function keyTable(keys, open) {
  const body = h('tbody', {}, keys.map(key => {
    const name = escaped(key.key)
    const whole = atob(key.key ?? '').length === Number(key.keyBytes ?? 0)
    const label = name.length > shownNameLength ? name.slice(0, shownNameLength) + '…' : excerpt(key.key, key.keyBytes)
    const onclick = () => {
      for (const other of body.children) other.ariaCurrent = other === row ? 'true' : null
      open(key)
    }
    const row = h('tr', {},
      h('td', { class: 'name' }, whole ? h('button', { type: 'button', class: 'link mono', onclick }, label) : h('span', { class: 'mono', title: 'The name is too long to open here.' }, label)),
      h('td', { class: 'soft' }, key.type),
      h('td', { class: 'number' }, whole && sizeOf(key)),
      h('td', { class: 'minor soft' }, when(key.expires)))
    return row
  }))
  const heads = [['Key', 'name'], ['Type', ''], ['Size', 'number'], ['Expires', 'minor']]
  return h('table', { class: 'keys' }, h('thead', {}, h('tr', {}, heads.map(([title, style]) => h('th', { scope: 'col', class: style }, title)))), body)
}

/**
 * @param {string} database NAME or NAME@VERSION
 * @param {AbortSignal} signal
 * @returns {{element: HTMLElement, open: (key: Key) => void}}
 */
function valuePane(database, signal) {
  const element = card(h('div', { class: 'empty' }, 'Choose a key to see its value.'))
  element.classList.add('value')
  let shown = new AbortController()
  const open = (/** @type {Key} */ key) => attempt(async () => {
    shown.abort()
    shown = new AbortController()
    try {
      await showValue(element, database, key, AbortSignal.any([signal, shown.signal]))
    } catch (error) {
      if (!(error instanceof UserError)) throw error
      fill(element, h('div', { class: 'empty' }, error.code === 'NOT_EXIST' ? 'This key no longer exists.' : explain(error)))
    }
    element.scrollIntoView({ block: 'nearest' })
  })
  return { element, open }
}

/** @type {import('../../lib/types.js').Page} */
export async function keysPage({ root, signal, argument: name, params, setSection }) {
  const [database, version = '', remote] = name.split('@')
  setSection(remote ? 'remotes' : 'db')
  const value = valuePane(name, signal)
  const list = h('div')
  let typing = 0
  const search = () => {
    clearTimeout(typing)
    typing = window.setTimeout(() => attempt(() => pager.start()), 150)
  }
  const text = h('input', { type: 'search', 'aria-label': 'Search keys', placeholder: 'Search; \\xNN for a byte', spellcheck: 'false', autocapitalize: 'off', oninput: search })
  const match = select('Match', [['prefix', 'Begins with'], ['contains', 'Contains']], 'prefix', search)
  const type = select('Type', [['', 'All types'], ['string', 'string'], ['list', 'list'], ['hash', 'hash'], ['set', 'set'], ['zset', 'zset'], ['stream', 'stream']], '', search)

  const pager = new Pager(signal, async (place, loading) => {
    const filtered = text.value !== '' || type.value !== ''
    const page = await findKeys({ name, type: type.value, [match.value]: unescaped(text.value) }, place.cursor, loading)
    const count = page.keys.length
    const nothing = page.cursor ? 'No match so far. Next searches on.' : place.offset > 0 ? 'No more keys.' : filtered ? 'No key matches.' : 'This database has no keys.'
    fill(list, count > 0 ? keyTable(page.keys, value.open) : h('div', { class: 'empty' }, nothing))
    const all = plural(page.total, 'key')
    const summary = count === 0 || count === page.total ? all : filtered ? `Matches ${span(place.offset, count)} among ${all}` : `${span(place.offset, count)} of ${all}`
    return { cursor: page.cursor, count, text: summary }
  })
  const [{ versions = [] }] = await Promise.all([remote ? { versions: [] } : call('VersionService/ListVersions', { name: database }, signal), pager.start()])
  add(root,
    remote
      ? pageHead([h('a', { class: 'parent', href: remoteLink(remote) }, `Copies at ${remote}`), `Keys of ${params.get('title') || name}`])
      : pageHead(['Keys of ', h('a', { href: mediumLink(database) }, database)], versionPicker(database, version, versions)),
    h('div', { class: 'key-browser' }, card(h('div', { class: 'toolbar' }, text, match, type), list, pager.element), value.element))
}
