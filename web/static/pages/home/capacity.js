// What the cluster's space is used for.
import { call } from '../../lib/api.js'
import { h, update } from '../../lib/dom.js'
import { bytes, plural } from '../../lib/format.js'
import { poll } from '../../lib/poll.js'

const parts = [
  { field: 'usedBytes', label: 'Used by media and other files', colour: 'colour1', help: 'The current state of all media, the trash, and what other programs keep on the disks' },
  { field: 'versionBytes', label: 'Held by versions', colour: 'colour3', help: 'An estimate of what only versions refer to' },
  { field: 'reclaimableBytes', label: 'Reclaimable', colour: 'colour2', help: 'Deleted or overwritten; it comes back when it is needed' },
  { field: 'reservedBytes', label: 'Reserved', colour: 'reserved', help: 'Set aside for repair, compaction and open segments' },
  { field: 'freeBytes', label: 'Free', colour: 'free', help: 'Not in use' },
]

/**
 * @param {HTMLElement} card
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export async function capacityCard(card, signal) {
  await poll(5, signal, async () => {
    const capacity = await call('InsightService/GetCapacity', {}, signal)
    const amount = (/** @type {string} */ field) => Number(capacity[field] ?? 0)
    const total = amount('totalBytes')
    if (total === 0) return update(card, h('h2', {}, 'Capacity'), h('p', { class: 'soft' }, 'Unknown while no node is up.'))
    const replicas = capacity.defaultReplicas ?? 1
    const available = amount('freeBytes') + amount('reclaimableBytes')
    const tone = available < total / 20 ? 'bad' : available < total * 0.15 ? 'warn' : ''
    update(card,
      h('h2', {}, 'Capacity'),
      h('div', {}, h('span', { class: `big ${tone}` }, bytes(available / replicas)), h('span', { class: 'soft' }, ` available with ${plural(replicas, 'replica')}`)),
      h('div', { class: 'bar capacity' }, parts.map(({ field, colour }) =>
        amount(field) > 0 && h('i', { class: colour, style: { width: `${(100 * amount(field) / total).toFixed(2)}%` } }))),
      h('ul', { class: 'parts' },
        parts.map(({ field, label, colour, help }) =>
          h('li', { title: help }, h('i', { class: `swatch ${colour}` }), h('span', {}, label),
            h('b', {}, field === 'versionBytes' && capacity.stale && !amount(field) ? 'unknown' : bytes(amount(field))))),
        h('li', { class: 'soft total' }, h('span', {}, 'Raw space of the nodes that are up'), h('b', {}, bytes(total)))))
  })
}
