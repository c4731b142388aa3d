// What the cluster's space is used for.
import { call } from '../../lib/api.js'
import { h, update } from '../../lib/dom.js'
import { bytes, plural } from '../../lib/format.js'
import { poll } from '../../lib/poll.js'
import { lastStatus } from '../../lib/status.js'

const parts = [
  { field: 'usedBytes', label: 'Used by media', colour: 'colour1', help: 'The current state of all media, and the trash' },
  { field: 'versionBytes', label: 'Held by versions', colour: 'colour3', help: 'An estimate of what only versions refer to' },
  { field: 'reclaimableBytes', label: 'Reclaimable', colour: 'colour2', help: 'Deleted or overwritten; it comes back when it is needed' },
  { field: 'otherBytes', label: 'Other files', colour: 'colour4', help: 'What other programs keep on the same disks' },
  { field: 'reservedBytes', label: 'Reserved', colour: 'reserved', help: 'Set aside for repair, compaction and open segments' },
  { field: 'freeBytes', label: 'Free', colour: 'free', help: 'Not in use' },
]

/**
 * Shows the space for new data. While fewer nodes are up than a medium has replicas, new data gets one replica less, or none.
 * @param {number} raw bytes that are available
 * @param {number} replicas
 * @param {number} nodes that are up
 * @param {string} tone
 * @returns {HTMLElement}
 */
function headline(raw, replicas, nodes, tone) {
  const line = (/** @type {number} */ amount, /** @type {string} */ colour, /** @type {string} */ text) =>
    h('div', {}, h('span', { class: `big ${colour}` }, bytes(amount)), h('span', { class: 'soft' }, ` available with ${text}`))
  if (nodes >= replicas) return line(raw / replicas, tone, plural(replicas, 'replica'))
  if (nodes === 0 || nodes < replicas - 1) return line(0, 'bad', `${plural(replicas, 'replica')} and ${plural(nodes, 'node')} up`)
  return line(raw / nodes, tone || 'warn', `only ${nodes} of ${replicas} replicas`)
}

/**
 * @param {HTMLElement} card
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export async function capacityCard(card, signal) {
  await poll(5, signal, async () => {
    const capacity = await call('InsightService/GetCapacity', {}, signal)
    const { rawUsedBytes, rawOtherBytes = 0, nodesUp = 0, classes = [], stale = false } = lastStatus() ?? {}
    // The status is from another moment, so other files, which change unseen, get the difference.
    const used = Number(capacity.usedBytes ?? 0)
    const media = rawUsedBytes ? Number(rawUsedBytes) - Number(rawOtherBytes) - Number(capacity.versionBytes ?? 0) : used
    capacity.usedBytes = Number(rawOtherBytes) > 0 ? Math.max(0, Math.min(used, media)) : used
    capacity.otherBytes = used - capacity.usedBytes
    const amount = (/** @type {string} */ field) => Number(capacity[field] ?? 0)
    const total = amount('totalBytes')
    if (total === 0) return update(card, h('h2', {}, 'Capacity'), h('p', { class: 'soft' }, 'Unknown while no node is up.'))
    const replicas = capacity.defaultReplicas ?? 1
    const available = amount('freeBytes') + amount('reclaimableBytes')
    const tone = available < total / 20 ? 'bad' : available < total * 0.15 ? 'warn' : ''
    update(card,
      h('h2', {}, stale ? 'Capacity, as last known' : 'Capacity'),
      headline(available, replicas, lastStatus() ? nodesUp : replicas, tone),
      h('div', { class: 'bar capacity' }, parts.map(({ field, colour }) =>
        amount(field) > 0 && h('i', { class: colour, style: { width: `${(100 * amount(field) / total).toFixed(2)}%` } }))),
      h('ul', { class: 'parts' },
        parts.map(({ field, label, colour, help }) =>
          h('li', { title: help }, h('i', { class: `swatch ${colour}` }), h('span', {}, label),
            h('b', {}, field === 'versionBytes' && capacity.stale && !amount(field) ? 'unknown' : bytes(amount(field))))),
        h('li', { class: 'soft total' }, h('span', {}, 'Raw space of the nodes that are up'), h('b', {}, bytes(total))),
        classes.length > 1 && classes.map(({ name, nodesUp = 0, nodesTotal = 0, usableFreeBytes }) =>
          h('li', {}, h('span', {}, `Class ${name}, ${nodesUp} of ${plural(nodesTotal, 'node')} up`), h('b', {}, `${bytes(usableFreeBytes)} available`)))))
  })
}
