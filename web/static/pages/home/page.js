// The overview: health, capacity, history, and what goes on.
import { call, stream } from '../../lib/api.js'
import { add, h, update } from '../../lib/dom.js'
import { plural, shell } from '../../lib/format.js'
import { poll } from '../../lib/poll.js'
import { healthTones, problemList } from '../../lib/problems.js'
import { isAdmin } from '../../lib/session.js'
import { bar, card, cardHead, command, facts, pageHead, when } from '../../lib/widgets.js'
import { eventText } from '../events.js'
import { repairProgress } from '../nodes/repair.js'
import { capacityCard } from './capacity.js'
import { historyCharts } from './charts.js'

/** @typedef {import('../nodes/types.js').Status} Status */
/** @typedef {import('../../lib/dom.js').Child} Child */

/** @type {Record<string, string>} */
const headlines = { healthy: 'Healthy', degraded: 'Degraded', critical: 'Critical: action required' }

/**
 * @param {Status} status
 * @returns {Child[]}
 */
function health(status) {
  const { nodesUp = 0, nodesTotal = 0, volumes = 0, fileSystems = 0, databases = 0, processes = [] } = status
  const nodes = `${nodesUp} of ${nodesTotal} up`
  const link = (/** @type {string} */ href, /** @type {string} */ text) => h('a', { href }, text)
  return [
    h('h2', {}, 'Health'),
    h('div', { class: `big headline ${healthTones[status.health]}` }, headlines[status.health] ?? status.health),
    problemList(status.problems),
    status.repair && repairProgress(status.repair),
    facts([
      ['Nodes', isAdmin() ? link('#nodes', nodes) : nodes],
      ['Servers', `${processes.length}, version ${status.version}`],
      ['Media', isAdmin() && !status.stale && [
        link('#volumes', plural(volumes, 'volume')), ', ', link('#fs', plural(fileSystems, 'file system')), ', ', link('#db', plural(databases, 'database')),
      ]],
      ['Remotes', status.remotes?.map(({ name, media = 0, oldest }) => h('div', {},
        link('#remotes', name), `: ${plural(media, 'medium', 'media')}`, oldest?.time && [', oldest copy ', when(oldest.time)]))],
    ]),
  ]
}

/**
 * @param {Status} status
 * @returns {Child[]}
 */
function firstSteps(status) {
  const [, host, port] = /^\[?(.*?)\]?:(\d+)$/.exec(status.processes?.find(process => process.answering)?.redis ?? '') ?? []
  return [
    h('h2', {}, 'First steps'),
    h('p', {}, 'Create a ', h('a', { href: '#volumes' }, 'volume'), ' (a disk), a ', h('a', { href: '#fs' }, 'file system'), ' or a ',
      h('a', { href: '#db' }, 'database'), ' here, or in a terminal:'),
    command('atoll volume create disk1 10G'),
    command('atoll fs create photos'),
    // Beyond loopback, redis-cli also needs a certificate and a login.
    command(host === '127.0.0.1' && isAdmin() ? shell('redis-cli', '-p', port, 'SET', 'greeting', 'hello') : 'atoll db create cache'),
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
  const [state, capacity, first, work, news] = [card(), card(), card(), card(), card()]
  const charts = h('div', { class: 'history' })
  first.hidden = work.hidden = news.hidden = true
  add(root, pageHead('Overview'), h('div', { class: 'cards' }, state, capacity), first, work, charts, news)

  const load = async () => {
    /** @type {Status} */
    const status = await call('ClusterService/GetStatus', {}, signal)
    update(state, ...health(status))
    if (status.stale) return // without a quorum the other calls would only time out
    const [{ tasks }, { entries, next }, events] = await Promise.all([
      call('TaskService/ListTasks', {}, signal),
      call('NamespaceService/ListDirectory', { limit: isAdmin() ? 1 : 1000 }, signal), // others' entries are left out of a page
      isAdmin() && recentEvents(signal),
    ])
    showIf(first, !entries && !next && firstSteps(status))
    showIf(work, tasks ? [h('h2', {}, 'Background tasks'), tasks.map(taskProgress)] : false)
    showIf(news, events)
  }
  await Promise.all([poll(5, signal, load), capacityCard(capacity, signal), historyCharts(charts, params, signal)])
}
