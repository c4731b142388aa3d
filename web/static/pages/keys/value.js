// Shows the value of one key.
import { call } from '../../lib/api.js'
import { escaped, fromBase64, hex } from '../../lib/binary.js'
import { fill, h } from '../../lib/dom.js'
import { bytes, plural } from '../../lib/format.js'
import { pill, select, when } from '../../lib/widgets.js'
import { Pager, span } from './pager.js'

/** @typedef {{key?: string, keyBytes?: string, type: string, length?: string, expires?: string}} Key */
/** @typedef {{name?: string, nameBytes?: string, value?: string, valueBytes?: string, expires?: string, fields?: KeyElement[], fieldCount?: number}} KeyElement */
/** @typedef {import('../../lib/dom.js').Child} Child */

/** @type {Record<string, {noun: [string, string], columns: string[]}>} */
const collections = {
  list: { noun: ['element', 'elements'], columns: ['Index', 'Value'] },
  hash: { noun: ['field', 'fields'], columns: ['Field', 'Value'] },
  set: { noun: ['member', 'members'], columns: ['Member'] },
  zset: { noun: ['member', 'members'], columns: ['Member', 'Score'] },
  stream: { noun: ['entry', 'entries'], columns: ['ID', 'Fields'] },
}

/**
 * @param {Key} key
 * @returns {string}
 */
export function sizeOf({ type, length = '0' }) {
  return type === 'string' ? bytes(length) : plural(Number(length), ...collections[type].noun)
}

/**
 * Shows bytes of which the server may have sent only the beginning.
 * @param {string | undefined} base64
 * @param {string | undefined} length the length of the whole value
 * @param {boolean} [lines]
 * @returns {Array<string | HTMLElement | false>}
 */
export function excerpt(base64 = '', length = '0', lines = false) {
  if (length === '0') return [h('i', { class: 'soft' }, 'empty')]
  const shown = atob(base64).length
  return [shown < Number(length) && h('div', { class: 'soft' }, `The first ${bytes(shown)} of ${bytes(length)}:`), escaped(base64, lines)]
}

/**
 * @param {KeyElement} element
 * @returns {Child}
 */
function elementValue({ value, valueBytes, expires, fields, fieldCount = 0 }) {
  if (!fields) return [excerpt(value, valueBytes, true), expires && h('div', { class: 'soft' }, 'expires ', when(expires))]
  return [
    fields.map(field => h('div', {}, h('span', { class: 'soft' }, excerpt(field.name, field.nameBytes), ' '), excerpt(field.value, field.valueBytes, true))),
    fieldCount > fields.length && h('i', { class: 'soft' }, `and ${plural(fieldCount - fields.length, 'more field')}`),
  ]
}

/**
 * @param {string} type
 * @param {KeyElement[]} elements
 * @returns {HTMLElement}
 */
function elementTable(type, elements) {
  const { columns } = collections[type]
  const cell = (/** @type {Child} */ content) => h('td', {}, h('div', { class: 'mono content' }, content))
  return h('table', { class: `elements ${type}` },
    h('thead', {}, h('tr', {}, columns.map(title => h('th', { scope: 'col' }, title)))),
    h('tbody', {}, elements.map(element => h('tr', {}, cell(excerpt(element.name, element.nameBytes)), columns.length > 1 && cell(elementValue(element))))))
}

/**
 * @param {HTMLElement} card
 * @param {string} database NAME or NAME@VERSION
 * @param {Key} listed
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export async function showValue(card, database, listed, signal) {
  const { key, type } = listed
  const details = h('div', { class: 'row' })
  const content = h('div')
  let part = ''
  const drawString = () => fill(content, h('pre', { class: 'content string', tabindex: 0 }, format.value === 'hex' ? hex(fromBase64(part)) : escaped(part, true)))
  const format = select('Show as', [['text', 'Text'], ['hex', 'Hexadecimal']], 'text', drawString)

  const pager = new Pager(signal, async ({ cursor, offset }, loading) => {
    const page = await call('InsightService/GetKey', { name: database, key, type, cursor, limit: 50 }, loading)
    const { expires, length = '0' } = page.key
    fill(details, pill(type, 'accent'), h('span', { class: 'soft' }, sizeOf(page.key), ' · ', expires ? ['expires ', when(expires)] : 'does not expire'))
    part = page.value ?? ''
    if (type === 'string') drawString()
    else fill(content, elementTable(type, page.elements ?? []))
    const count = type === 'string' ? atob(part).length : page.elements?.length ?? 0
    const text = count === Number(length) || count === 0 ? '' : `${type === 'string' ? 'Bytes ' : ''}${span(offset, count)} of ${Number(length).toLocaleString('en')}`
    return { cursor: page.cursor, count, text }
  })
  await pager.start()
  fill(card, h('h2', { class: 'mono content' }, excerpt(key, listed.keyBytes)),
    h('header', { class: 'head' }, h('div', { class: 'grow' }, details), type === 'string' && format), content, pager.element)
}
