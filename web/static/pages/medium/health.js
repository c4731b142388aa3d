// A medium's health, where its replicas are, and its clients.
import { call, UserError } from '../../lib/api.js'
import { add, h, update } from '../../lib/dom.js'
import { bytes, plural, redundancy } from '../../lib/format.js'
import { may } from '../../lib/permissions.js'
import { poll } from '../../lib/poll.js'
import { healthTones, problemList } from '../../lib/problems.js'
import { Table } from '../../lib/table.js'
import { explain } from '../../lib/toast.js'
import { card, cardHead, pill, when } from '../../lib/widgets.js'

/**
 * @typedef {object} ReplicaNode
 * @property {number} id
 * @property {string} condition
 * @property {string} [host]
 * @property {string} [directory]
 * @property {boolean} [up]
 * @property {string} [bytes]
 * @property {number} [segments]
 * @property {number} [unverified]
 * @property {number} [incoming]
 * @property {number} [outgoing]
 * @property {number} [inherited]
 */

/** @typedef {{protocol: string, address?: string, server?: string, user?: string, name?: string, version?: string, since?: string, state?: string}} Client */

/** @type {Record<string, string>} */
const protocols = { nbd: 'NBD', device: 'Block device', mount: 'Mount', redis: 'Redis' }

/** @type {Record<import('../../lib/types.js').Kind, string>} */
const noClients = { volume: 'No NBD client or block device is connected.', fs: 'It is not mounted.', db: 'No Redis client has selected it.' }

/**
 * @param {{health: string, tolerates?: number}} answer
 * @returns {string}
 */
function tolerance({ health, tolerates }) {
  if (tolerates === undefined) return health === 'critical' ? '' : 'It holds no data yet.'
  if (tolerates < 0) return 'Some of its data cannot be read.'
  if (tolerates === 0) return 'If one more of its nodes is lost, so is some of its data.'
  return `None of its data is lost if any ${tolerates === 1 ? 'one of its nodes fails' : `${tolerates} of its nodes fail`}. ` +
    'To stay available, it also needs a majority of the controllers.'
}

/**
 * @param {ReplicaNode} node
 * @returns {HTMLElement}
 */
function replica({ id, host, directory, condition, up, bytes: held, segments, unverified, incoming, outgoing, inherited }) {
  const tone = !up ? 'bad' : condition === 'up' && !unverified ? 'ok' : 'warn'
  const notes = [
    unverified && `${plural(unverified, 'segment')} to verify`, incoming && `receiving ${plural(incoming, 'segment')}`,
    outgoing && 'being replaced', inherited && 'has data of its parent',
  ].filter(Boolean)
  return h('li', { class: up ? 'disk' : 'disk down' },
    h('header', {}, h('b', {}, `Node ${id}`), pill(condition, tone)),
    h('div', { class: 'soft path', title: host }, host),
    directory && h('div', { class: 'soft mono' }, directory),
    !!segments && [h('div', {}, bytes(held)), h('div', { class: 'soft' }, plural(segments, 'segment'))],
    notes.length > 0 && h('div', { class: 'soft' }, notes.join(', ')))
}

/**
 * Keeps a card current, and shows the server's error in it: the rest of the page is of use without it.
 * A lack of permission ends that, because the server logs each refusal.
 * @param {HTMLElement} element
 * @param {string} title
 * @param {AbortSignal} signal
 * @param {() => Promise<void>} load
 */
function pollCard(element, title, signal, load) {
  const denied = new AbortController()
  return poll(5, AbortSignal.any([signal, denied.signal]), async () => {
    try {
      await load()
    } catch (error) {
      if (!(error instanceof UserError)) throw error
      if (error.status === 403) denied.abort()
      update(element, cardHead(title, pill('unknown')), h('p', { class: 'soft' }, explain(error)))
    }
  })
}

/**
 * @param {HTMLElement} element
 * @param {string} name
 * @param {AbortSignal} signal
 */
function replicasCard(element, name, signal) {
  return pollCard(element, 'Replicas', signal, async () => {
    const answer = await call('InsightService/GetMediumHealth', { name }, signal)
    update(element,
      cardHead('Replicas', pill(redundancy(answer.redundancy)), pill(answer.health, healthTones[answer.health])),
      h('p', {}, tolerance(answer)),
      problemList(answer.problems),
      answer.nodes && h('ul', { class: 'disks replicas' }, answer.nodes.map(replica)))
  })
}

/**
 * @param {HTMLElement} element
 * @param {import('../../lib/types.js').Medium} medium
 * @param {AbortSignal} signal
 */
function clientsCard(element, { name, kind }, signal) {
  /** @type {Table<Client & {index: number}>} */
  const table = new Table({
    noun: ['client', 'clients'], key: client => String(client.index), empty: noClients[kind],
    columns: [
      { title: 'Protocol', cell: client => protocols[client.protocol] ?? client.protocol },
      {
        title: 'Client', class: 'name',
        cell: ({ protocol, address, name, user, version, state, since }) => [
          address ?? h('span', { class: 'soft' }, protocol === 'redis' || !since ? 'not shown' : 'Unix socket'),
          h('span', { class: 'soft' }, [name, user && `user ${user}`, version && `version ${version}`, state].flatMap(text => text ? [` · ${text}`] : [])),
        ],
      },
      { title: 'Server', class: 'minor', cell: client => client.server },
      { title: 'Connected', cell: client => when(client.since) },
    ],
  })
  const missing = h('p', { class: 'soft' })
  return pollCard(element, 'Clients', signal, async () => {
    const { clients = [], total = 0, unanswered } = await call('InsightService/ListClients', { name }, signal)
    table.setRows(/** @type {Client[]} */ (clients).map((client, index) => ({ ...client, index })))
    missing.hidden = total <= clients.length && !unanswered
    update(missing, total > clients.length && `${plural(total - clients.length, 'more client')} not listed. `, unanswered && `Missing: the clients of ${unanswered.join(', ')} (no answer).`)
    if (table.element.parentNode !== element) element.replaceChildren(cardHead('Clients'), table.element, missing)
  })
}

/**
 * @param {HTMLElement} element
 * @param {import('../../lib/types.js').Medium} medium
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export async function healthPanel(element, medium, signal) {
  const [replicas, clients] = ['Replicas', 'Clients'].map(title => card(cardHead(title), h('p', { class: 'soft' }, 'Loading…')))
  add(element, h('div', { class: 'medium-health' }, replicas, may(medium, 'ListClients') && clients))
  await Promise.all([replicasCard(replicas, medium.name, signal), may(medium, 'ListClients') && clientsCard(clients, medium, signal)])
}
