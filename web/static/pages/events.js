// The cluster's events.
import { stream } from '../lib/api.js'
import { add, h } from '../lib/dom.js'
import { mediumLink } from '../lib/links.js'
import { poll } from '../lib/poll.js'
import { isAdmin } from '../lib/session.js'
import { Table } from '../lib/table.js'
import { button, card, pageHead, pill, select, when } from '../lib/widgets.js'
import { kinds } from './media/kinds.js'

/**
 * @typedef {object} ClusterEvent
 * @property {string} id
 * @property {string} time
 * @property {string} kind
 * @property {string} text
 * @property {string} [level]
 * @property {string} [object]
 * @property {string} [actor]
 * @property {string} [address]
 * @property {import('../lib/types.js').Kind} [mediumKind]
 */

const maxEvents = 5000 // The cluster keeps this many.

// Servers record events with some delay, so each request overlaps the one before.
const overlapMilliseconds = 60_000

/**
 * Puts an event into words, as the command line does.
 * @param {ClusterEvent} event
 * @returns {string[]} the text before its object, the object, and the text after
 */
function sentence({ kind, text, object, mediumKind }) {
  if (!object) return [text, '', '']
  if (['call', 'security', 'controller'].includes(kind)) return [`${text}: `, object, '']
  return [mediumKind ? `${kinds[mediumKind].noun} ` : '', object, ` ${text}`]
}

/**
 * @param {ClusterEvent} event
 * @returns {import('../lib/dom.js').Child}
 */
export function eventText(event) {
  const [before, name, after] = sentence(event)
  return [
    event.level === 'warn' && [pill('warning', 'warn'), ' '],
    event.level === 'error' && [pill('error', 'bad'), ' '],
    before, event.mediumKind && isAdmin() ? h('a', { href: mediumLink(event.object ?? '') }, name) : name, after,
  ]
}

/** @param {ClusterEvent[]} events */
function download(events) {
  const href = URL.createObjectURL(new Blob(events.map(event => JSON.stringify(event) + '\n'), { type: 'application/jsonl' }))
  h('a', { href, download: 'atoll-events.jsonl' }).click()
  setTimeout(() => URL.revokeObjectURL(href), 60_000)
}

/** @type {import('../lib/types.js').Page} */
export async function eventsPage({ root, signal }) {
  /** @type {ClusterEvent[]} newest first */
  let events = []
  const level = select('Level', [['', 'All levels'], ['warn error', 'Warnings and errors'], ['error', 'Errors']], '', () => show())
  const table = new Table(/** @type {import('../lib/table.js').TableOptions<ClusterEvent>} */ ({
    noun: ['event', 'events'],
    key: event => event.id,
    searchText: event => `${sentence(event).join('')} ${event.kind} ${event.actor ?? ''} ${event.address ?? ''}`,
    controls: level,
    empty: 'No such events.',
    columns: [
      { title: 'Time', sortBy: event => Date.parse(event.time), cell: event => when(event.time) },
      { title: 'Event', class: 'name', cell: eventText },
      { title: 'Kind', class: 'minor', sortBy: event => event.kind, cell: event => event.kind },
      { title: 'By', class: 'minor', sortBy: event => event.actor ?? '', cell: event => event.actor },
      { title: 'From', class: 'minor', sortBy: event => event.address ?? '', cell: event => event.address },
    ],
  }))
  const show = () => table.setRows(events.filter(event => !level.value || level.value.includes(event.level || 'info')))
  add(root, pageHead('Events', button('Export', () => download(table.matches))), card(table.element))

  await poll(3, signal, async () => {
    const known = new Map(events.map(event => [event.id, event]))
    const since = events[0] && new Date(Date.parse(events[0].time) - overlapMilliseconds).toISOString()
    await stream('MemberService/ListEvents', { since, limit: maxEvents }, event => known.set(event.id, event), signal)
    events = [...known.values()].sort((a, b) => a.id < b.id ? 1 : -1).slice(0, maxEvents)
    show()
  })
}
