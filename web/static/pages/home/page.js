// The overview: health, capacity, history, and what goes on.
import { call, stream, unreachable } from '../../lib/api.js'
import { add, h, update } from '../../lib/dom.js'
import { bytes, plural, shell } from '../../lib/format.js'
import { poll, poller } from '../../lib/poll.js'
import { healthTones, problemList } from '../../lib/problems.js'
import { isAdmin, seesCluster } from '../../lib/session.js'
import { fetchStatus, lastStatus } from '../../lib/status.js'
import { bar, card, cardHead, command, facts, pageHead, when } from '../../lib/widgets.js'
import { eventText } from '../events.js'
import { createCommand } from '../media/actions.js'
import { problemControl } from '../nodes/hosts.js'
import { repairProgress } from '../nodes/repair.js'
import { capacityCard } from './capacity.js'
import { historyCharts } from './charts.js'
import { fetchHoldings, ownCard } from './own.js'

/** @typedef {import('../nodes/types.js').Status} Status */
/** @typedef {import('../../lib/dom.js').Child} Child */

// A server answers within this time even without a quorum. A frozen one never does.
const statusSeconds = 20

/** @type {Record<string, string>} */
const headlines = { healthy: 'Healthy', degraded: 'Degraded', critical: 'Critical: action required' }

/**
 * @param {Status} status
 * @param {() => Promise<void>} refresh
 * @returns {Child[]}
 */
function health(status, refresh) {
  const { nodesUp = 0, nodesTotal = 0, volumes = 0, fileSystems = 0, databases = 0, processes = [] } = status
  const nodes = `${nodesUp} of ${nodesTotal} up`
  const serversTotal = status.serversTotal ?? processes.length
  const reachable = processes.filter(server => server.reachable).map(server => server.host)
  const servers = status.stale ? `${reachable.length} of ${serversTotal} answering now: ${reachable.join(', ')}` : `${processes.length} of ${serversTotal} running`
  const releases = [...new Set(processes.map(server => server.version))]
  const link = (/** @type {string} */ href, /** @type {string} */ text) => h('a', { href }, text)
  return [
    h('h2', {}, 'Health'),
    h('div', { class: `big headline ${healthTones[status.health]}` }, headlines[status.health] ?? status.health),
    problemList(status.causes, problem => problemControl(problem, refresh)),
    seesCluster() && !status.stale && status.repair && repairProgress(status.repair),
    facts([
      ['Data', status.durability],
      ['Service', status.availability],
      ['Nodes', seesCluster() ? link('#nodes', nodes) : nodes],
      ['Servers', servers],
      ['Release', releases.length > 1
        ? releases.map(release => h('div', {}, `${release} on ${processes.filter(server => server.version === release).map(server => server.host).join(', ')}`))
        : status.version],
      ['Media', isAdmin() && !status.stale && [
        link('#volumes', plural(volumes, 'volume')), ', ', link('#fs', plural(fileSystems, 'file system')), ', ', link('#db', plural(databases, 'database')),
      ]],
      ['Locks', seesCluster() && !!status.lockedMedia && `in ${plural(status.lockedMedia, 'medium', 'media')}` +
        (status.lockedBytes ? `, with up to ${bytes(status.lockedBytes)}` : '')],
      ['Remotes', status.remotes?.map(({ name, media = 0, oldest }) => h('div', {},
        isAdmin() ? link('#remotes', name) : name, `: ${plural(media, 'medium', 'media')}`, oldest?.time && [', oldest copy ', when(oldest.time)]))],
    ]),
  ]
}

/**
 * Takes the place of the health while this server gives none.
 * @param {import('../nodes/types.js').Server[]} servers as last reported
 * @returns {Child[]}
 */
function unknownHealth(servers) {
  const others = servers.filter(server => server.api && !server.answering)
  return [
    h('h2', {}, 'Health'),
    h('div', { class: 'big headline warn' }, 'Unknown'),
    h('p', {}, 'This console’s server does not answer.', others.length > 0 && ' Try the console of another server:'),
    others.length > 0 && h('ul', {}, others.map(({ host, api }) =>
      h('li', {}, h('a', { href: `${location.protocol}//${api}${location.pathname}` }, `${host} (${api})`)))),
  ]
}

/**
 * @param {Status} status
 * @param {string} [directory] the only one in which the user may create media
 * @returns {Child[]}
 */
function firstSteps(status, directory) {
  const [, host, port] = /^\[?(.*?)\]?:(\d+)$/.exec(status.processes?.find(process => process.answering)?.redis ?? '') ?? []
  return [
    h('h2', {}, 'First steps'),
    h('p', {}, 'Create a ', h('a', { href: '#volumes' }, 'volume'), ' (a disk), a ', h('a', { href: '#fs' }, 'file system'), ' or a ',
      h('a', { href: '#db' }, 'database'), ' here, or in a terminal:'),
    command(createCommand('volume', directory)),
    command(createCommand('fs', directory)),
    // Beyond loopback, redis-cli also needs a certificate and a login.
    command(host === '127.0.0.1' && isAdmin() ? shell('redis-cli', '-p', port, 'SET', 'greeting', 'hello') : createCommand('db', directory)),
  ]
}

/**
 * @param {{what: string, done?: string, total?: string}} task
 * @returns {HTMLElement}
 */
function taskProgress({ what, done = '0', total }) {
  const fraction = total ? Number(done) / Number(total) : 0
  return h('div', {}, h('p', {}, what, ' ', total && h('span', { class: 'soft' }, `${Math.floor(100 * fraction)}%`)), bar([fraction, '']))
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Child[]>}
 */
async function recentEvents(signal) {
  /** @type {import('../events.js').ClusterEvent[]} */
  const events = []
  await stream('MemberService/ListEvents', { limit: 6 }, event => events.unshift(event), signal)
  const rows = events.map(event =>
    h('li', {}, h('span', {}, eventText(event), event.actor && h('span', { class: 'soft' }, ` by ${event.actor}`)), when(event.time)))
  return [cardHead('Recent events', h('a', { href: '#events' }, 'All events')), rows.length > 0 ? h('ul', { class: 'recent' }, rows) : h('p', { class: 'soft' }, 'Nothing yet.')]
}

/**
 * @param {HTMLElement} element
 * @param {Child[] | false} content false hides the element
 */
function showIf(element, content) {
  element.hidden = !content
  update(element, ...content || [])
}

/** @type {import('../../lib/types.js').Page} */
export async function homePage({ root, signal, params }) {
  const [state, capacity, own, first, work, news] = [card(), card(), card(), card(), card(), card()]
  const charts = h('div', { class: 'history' })
  own.hidden = first.hidden = work.hidden = news.hidden = true
  add(root, pageHead('Overview'), own, h('div', { class: 'cards' }, state, capacity), first, work, charts, news)

  // The health has a poller of its own, so that it does not wait for calls that need a quorum.
  /** @type {import('../nodes/types.js').Server[]} */
  let servers = []
  const status = poller(5, signal, async () => {
    const deadline = AbortSignal.timeout(statusSeconds * 1000)
    try {
      const now = await fetchStatus(AbortSignal.any([signal, deadline]))
      servers = now.processes ?? []
      update(state, ...health(now, status.refresh))
    } catch (error) {
      update(state, ...unknownHealth(servers))
      throw deadline.aborted ? unreachable() : error
    }
  })
  const loadRest = async () => {
    const now = lastStatus()
    if (!now || now.stale) return [own, first, work, news].forEach(element => showIf(element, false))
    const [{ tasks }, holdings, directory, events] = await Promise.all([
      call('TaskService/ListTasks', {}, signal),
      seesCluster() ? undefined : fetchHoldings(signal),
      isAdmin() && call('NamespaceService/ListDirectory', { limit: 1 }, signal),
      seesCluster() && recentEvents(signal),
    ])
    const empty = holdings ? holdings.media.length === 0 : directory && !directory.entries && !directory.next
    showIf(own, holdings ? ownCard(holdings) : false)
    showIf(first, empty && firstSteps(now, holdings?.user?.directory))
    showIf(work, tasks ? [h('h2', {}, 'Background tasks'), tasks.map(taskProgress)] : false)
    showIf(news, events)
  }
  await status.start()
  await Promise.all([poll(5, signal, loadRest), capacityCard(capacity, signal), historyCharts(charts, params, signal)])
}
