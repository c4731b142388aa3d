// The map of the cluster: its hosts, with their servers and disks.
import { call } from '../../lib/api.js'
import { add, h, update } from '../../lib/dom.js'
import { bytes, duration, plural, seconds } from '../../lib/format.js'
import { menu } from '../../lib/menu.js'
import { fetchClusterPermissions, may } from '../../lib/permissions.js'
import { poll } from '../../lib/poll.js'
import { problemList } from '../../lib/problems.js'
import { isAdmin } from '../../lib/session.js'
import { fetchStatus, lastStatus } from '../../lib/status.js'
import { bar, button, card, pageHead, pill, when } from '../../lib/widgets.js'
import { addDisk, addMachine, nodeActions } from './actions.js'
import { hostActions, problemControl } from './hosts.js'
import { nodeRepair, repairProgress } from './repair.js'

/** @typedef {import('./types.js').StorageNode} StorageNode */
/** @typedef {import('./types.js').Server} Server */
/** @typedef {import('../../lib/dom.js').Child} Child */

// The page repeats these problems, which are about work on hosts and nodes.
const noticeCodes = ['repair-stalled', 'host-maintenance', 'finalize-due', 'upgrade-unfinished']

/**
 * A node that is down reports no space, so it gets no bar.
 * @param {StorageNode} node
 * @returns {Child[]}
 */
function space(node) {
  const total = Number(node.totalBytes ?? 0)
  if (!node.up || total === 0) {
    return [
      h('div', {}, node.up ? 'No report yet' : 'Not answering'),
      node.downSince && h('div', { class: 'soft' }, 'Last seen ', when(node.downSince)),
      h('div', { class: 'soft' }, node.copysets ? 'Not replaced yet' : 'No data depends on it'),
    ]
  }
  const free = Number(node.freeBytes ?? 0)
  const used = 1 - free / total
  return [
    bar([used, used > 0.9 ? 'bad' : used > 0.8 ? 'warn' : '']),
    h('div', {}, `${bytes(free)} free of ${bytes(total)}`),
    h('div', { class: 'soft', title: '99 % of recent writes were quicker' },
      plural(node.segments ?? 0, 'segment'), seconds(node.appendP99) > 0 && ` · p99 ${duration(seconds(node.appendP99))}`),
  ]
}

/**
 * @param {StorageNode} node
 * @param {StorageNode[]} all
 * @param {HTMLElement | false} actions
 * @returns {HTMLElement}
 */
function disk(node, all, actions) {
  const drained = node.state === 'draining' && !node.copysets
  const tone = !node.up ? 'bad' : node.condition === 'up' ? 'ok' : 'warn'
  return h('li', { class: node.up ? 'disk' : 'disk down', 'data-node': node.id },
    h('header', {}, h('b', {}, `Node ${node.id}`), pill(drained ? 'drained' : node.condition, tone), node.diskClass && pill(node.diskClass), actions),
    ...space(node),
    node.errors && h('div', { class: 'bad' }, plural(Number(node.errors), 'I/O error')),
    nodeRepair(node, all),
    node.directory && h('div', { class: 'soft mono' }, node.directory))
}

/**
 * @param {Server} server
 * @returns {HTMLElement}
 */
function serverLine({ api, roles = [], version, started, media, answering, reachable }) {
  return h('p', { class: 'soft server' }, h('span', { class: 'mono' }, api ?? 'server'), answering && ' (this server)',
    h('br'), `${roles.join(', ')} · ${version}`,
    h('br'), reachable === false ? 'does not answer'
      : ['started ', when(started), !!media && reachable === undefined && ` · ${plural(media, 'medium', 'media')} open`])
}

/**
 * @param {string} host
 * @param {Server[]} servers on it
 * @param {StorageNode[]} nodes on it
 * @param {(node: StorageNode) => HTMLElement} draw
 * @param {Child} controls
 * @returns {HTMLElement}
 */
function hostCard(host, servers, nodes, draw, controls) {
  const rack = nodes.find(node => node.rack)?.rack
  const up = nodes.filter(node => node.up).length
  const summary = servers.length === 0 ? pill('no server running', 'bad')
    : servers.every(server => server.reachable === false) ? pill('does not answer', 'bad')
    : nodes.length === 0 ? pill('no disks') : pill(`${up} of ${plural(nodes.length, 'disk')} up`, up === nodes.length ? 'ok' : 'warn')
  return h('section', { class: nodes.length > 2 ? 'card host wide' : 'card host' },
    h('header', { class: 'head' }, h('h2', { class: 'grow' }, host), rack && pill(`rack ${rack}`), summary, controls),
    servers.map(serverLine),
    nodes.length > 0 && h('ul', { class: 'disks' }, nodes.map(draw)))
}

/** @type {import('../../lib/types.js').Page} */
export async function nodesPage({ root, signal }) {
  /** @type {import('./types.js').Status} */
  let status
  /** @type {StorageNode[]} */
  let all = []
  let refresh = async () => {}
  let faultsAllowed = true
  const answering = () => status.processes?.find(server => server.answering)
  const repair = card()
  const map = h('div', { class: 'hosts' })

  // A menu outlasts redraws that change nothing visible, so it looks its node up when it opens.
  const actions = (/** @type {number} */ id) => isAdmin() && menu(`node ${id}`, () =>
    all.filter(node => node.id === id).flatMap(node => nodeActions(node, all, !!status.demo && faultsAllowed, refresh)))

  const inMaintenance = (/** @type {string} */ host) => !!status.problems?.some(({ code, object }) => code === 'host-maintenance' && object === host)
  const hostControls = (/** @type {string} */ host) =>
    [inMaintenance(host) && pill('in maintenance', 'accent'), isAdmin() && menu(`host ${host}`, () => hostActions(host, inMaintenance(host), refresh))]

  refresh = await poll(3, signal, async () => {
    const [answer, list] = await Promise.all([fetchStatus(signal), call('ClusterService/ListNodes', {}, signal)])
    status = answer
    all = /** @type {StorageNode[]} */ (list.nodes ?? []).filter(node => node.state !== 'removed')
    const servers = status.processes ?? []
    const place = (/** @type {string} */ host) => `${all.find(node => node.host === host)?.rack ?? ''} ${host}`
    const hosts = [...new Set([...all, ...servers].map(({ host }) => host))].sort((a, b) => place(a).localeCompare(place(b), undefined, { numeric: true }))
    const notices = status.problems?.filter(({ code }) => noticeCodes.includes(code)) ?? []
    repair.hidden = !status.repair && notices.length === 0 && !status.stale
    update(repair, status.stale && h('p', { class: 'bad' }, 'This server has no quorum. It shows which hosts answer it now; the figures are as it last knew them.'),
      problemList(notices, problem => problemControl(problem, () => refresh())), status.repair && repairProgress(status.repair))
    update(map, hosts.map(host => hostCard(host, servers.filter(server => server.host === host), all.filter(node => node.host === host),
      node => disk(node, all, actions(node.id)), hostControls(host))))
  })
  const buttons = h('div', { class: 'row' })
  add(root, pageHead('Nodes', buttons), repair, map)
  if (!isAdmin() || lastStatus()?.stale) return
  const cluster = await fetchClusterPermissions(['AddDisk', 'CreateToken', 'Inject'], signal).catch(() => undefined) // The map is of use without a quorum.
  if (!cluster) return
  faultsAllowed = may(cluster, 'Inject')
  const demo = !!lastStatus()?.demo
  add(buttons,
    (demo || may(cluster, 'AddDisk')) && answering()?.roles?.includes('node') &&
      button('Add a disk…', () => addDisk(answering()?.host ?? 'this server', demo, refresh)),
    may(cluster, 'CreateToken') && button('Add a machine…', () => addMachine(answering()?.api ?? location.host)))
  if (!may(cluster, 'CreateToken')) add(root, h('p', { class: 'soft' }, 'Media hold locks, so disks and machines can be added only with atoll on a server’s own machine.'))
}
