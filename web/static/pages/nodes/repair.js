// Shows data that is being copied between nodes.
import { h } from '../../lib/dom.js'
import { bytes, duration, seconds } from '../../lib/format.js'
import { bar } from '../../lib/widgets.js'

/** @type {Record<string, string>} by the reason of a move */
const reasons = {
  lost: 'which is lost',
  errors: 'which has errors',
  drain: 'which is draining',
  apart: 'to spread replicas',
  balance: 'to balance space',
  class: 'which is of another disk class',
}

/**
 * Sums up the cluster's repair.
 * @param {import('./types.js').Repair} repair
 * @returns {HTMLElement}
 */
export function repairProgress({ moves, lost, stuck, bytes: left, rate, left: time }) {
  const details = [left && `${bytes(left)} left`, rate && `${bytes(rate)}/s`, time && `about ${duration(Math.max(1, seconds(time)))}`].filter(Boolean)
  return h('div', { class: 'repair' },
    !!moves && h('p', {}, h('b', {}, lost ? 'Repair in progress: ' : 'Moving data: '), details.join(', ') || 'finding what to copy'),
    !!stuck && h('p', {}, h('b', {}, 'Repair waits for a node: '), 'none can take the missing replicas. Bring one back, or add one.'))
}

/**
 * Shows what a node receives and gives away.
 * @param {import('./types.js').StorageNode} node
 * @param {import('./types.js').StorageNode[]} all
 * @returns {HTMLElement | false}
 */
export function nodeRepair(node, all) {
  const { incoming = [], copyBytes, copiedBytes, copyRate, copyError } = node
  const receivers = all.filter(other => other.incoming?.some(move => move.from === node.id)).map(other => other.id)
  const done = Number(copiedBytes ?? 0)
  const total = done + Number(copyBytes ?? 0)
  return (incoming.length > 0 || receivers.length > 0) && h('div', { class: 'moves' },
    receivers.length > 0 && h('div', {}, `→ Being replaced by ${receivers.length === 1 ? 'node' : 'nodes'} ${receivers.join(', ')}`),
    incoming.map(({ from, reason }) => h('div', {},
      from ? `← Data of node ${from}, ${reasons[reason] ?? reason}` : '← Data that lacks a replica')),
    incoming.length > 0 && total > 0 && [
      bar([done / total, 'ok']),
      h('div', { class: 'soft' }, `${bytes(done)} of ${bytes(total)} copied`, copyRate && `, ${bytes(copyRate)}/s`),
    ],
    copyError && h('div', { class: 'bad' }, copyError))
}
