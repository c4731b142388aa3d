// This cluster's side of its mirrors, and the steps of a switch-over.
import { call } from '../lib/api.js'
import { ask } from '../lib/dialog.js'
import { add, h, update } from '../lib/dom.js'
import { atoll, bytes, duration, seconds } from '../lib/format.js'
import { mediumLink } from '../lib/links.js'
import { fetchPermissions } from '../lib/permissions.js'
import { poller } from '../lib/poll.js'
import { healthTones, problemList } from '../lib/problems.js'
import { toast } from '../lib/toast.js'
import { button, card, cardHead, command, facts, pageHead, pill, when } from '../lib/widgets.js'

/**
 * @typedef {object} Mirror
 * @property {string} name
 * @property {string} role
 * @property {string} interval
 * @property {string[]} media
 * @property {string} [remote]
 * @property {string} [copied]
 * @property {string} [pendingBytes]
 * @property {string} [error]
 * @property {string} [hint]
 * @property {import('../lib/problems.js').Problem} [problem]
 */

/** @type {Record<string, string>} */
const roleNames = { source: 'Source (writable)', follower: 'Follower (read-only)' }

/** @param {Mirror} mirror */
async function sync({ name }) {
  await call('MirrorService/SyncMirror', { name })
  toast(`${name} is up to date.`, atoll('mirror sync', [name]))
}

/** @param {Mirror} mirror */
function demote({ name, remote, problem }) {
  const next = problem?.code === 'mirror-split-brain' ? 'resync it here' : 'promote it in the other cluster'
  return ask({
    title: `Demote ${name}?`,
    note: `Its media become read-only here. Disconnect the clients of its volumes first. Afterwards, ${next}.`,
    body: !remote && h('p', {}, 'This cluster cannot follow the other until you add that as a remote.'),
    button: 'Demote',
    danger: true,
    run: async () => {
      await call('MirrorService/DemoteMirror', { name })
      toast(`${name} is read-only here. Now ${next}.`, atoll('mirror demote', [name]))
    },
  })
}

/** @param {Mirror} mirror */
function promote({ name }) {
  return ask({
    title: `Promote ${name}?`,
    note: 'Demote it in the other cluster first. This cluster then fetches the last changes, and makes the media writable.',
    fields: [{
      name: 'force', type: 'checkbox',
      label: 'Force: go on without the last changes, even if the other cluster still takes writes',
    }],
    button: 'Promote',
    run: async values => {
      const force = Boolean(values.force)
      await call('MirrorService/PromoteMirror', { name, force })
      toast(`${name} is writable here.`, atoll('mirror promote', [name], force && '--force'))
    },
  })
}

/** @param {Mirror} mirror */
function resync({ name }) {
  return ask({
    title: `Resync ${name}?`,
    note: "The source's data replace this cluster's, which are kept as a protected version of each medium.",
    button: 'Resync',
    danger: true,
    run: async () => {
      const { kept } = await call('MirrorService/ResyncMirror', { name })
      toast(`${name} follows again.${kept ? ` Its former data are in the versions ${kept}.` : ''}`, atoll('mirror resync', [name]))
    },
  })
}

/**
 * @param {Mirror} mirror
 * @returns {HTMLElement}
 */
function statePill({ problem, error, pendingBytes, copied }) {
  if (problem) return pill(problem.code.replace('mirror-', ''), healthTones[problem.severity])
  if (error) return pill('failing', 'warn')
  if (pendingBytes) return pill(`${bytes(pendingBytes)} received`)
  return copied ? pill('ok', 'ok') : pill('not copied yet')
}

/**
 * @param {Mirror} mirror
 * @param {string | undefined} lockedBucket one of its media that has Object Lock
 * @param {() => Promise<void>} refresh
 * @returns {HTMLElement}
 */
function mirrorCard(mirror, lockedBucket, refresh) {
  const { name, role, problem, error, hint } = mirror
  /** @type {(label: string, run: (mirror: Mirror) => Promise<unknown>) => HTMLElement} */
  const action = (label, run) => button(label, () => run(mirror).finally(refresh))
  const problems = problem ? [problem] : []
  if (error && error !== problem?.text) problems.push({ code: '', severity: 'degraded', text: error, fix: hint })
  return card(
    cardHead(name,
      role === 'follower' && (problem?.code === 'mirror-diverged' ? action('Resync…', resync) : action('Sync now', sync)),
      ['follower', 'promoting'].includes(role) && action('Promote…', promote),
      ['source', 'demoting'].includes(role) && !lockedBucket && action('Demote…', demote)),
    facts([
      ['State', statePill(mirror)],
      ['This cluster', roleNames[role] ?? role],
      ['Other cluster', mirror.remote ?? 'not added as a remote'],
      ['Last copy', when(mirror.copied) ?? 'never'],
      ['Every', duration(seconds(mirror.interval))],
      ['Media', mirror.media.flatMap((medium, i) => [i > 0 && ', ', h('a', { href: mediumLink(medium) }, medium)])],
    ]),
    lockedBucket && h('p', { class: 'soft' }, `It cannot be demoted, because ${lockedBucket} has Object Lock.`),
    problemList(problems))
}

/** @returns {HTMLElement} */
function emptyCard() {
  return card(h('div', { class: 'empty' },
    h('h2', {}, 'There are no mirrors'),
    h('p', {}, "A mirror keeps read-only copies of another cluster's media, ready to take over. Create one in a terminal:"),
    command('atoll mirror create --help')))
}

/** @type {import('../lib/types.js').Page} */
export async function mirrorsPage({ root, signal }) {
  const cards = h('div', { class: 'cards' })
  add(root, pageHead('Mirrors'), cards)
  /** @type {Map<string, string | undefined>} by a mirror's name and role, so that its media are not looked up on each refresh */
  const lockedBuckets = new Map()
  const lockedBucketOf = async (/** @type {Mirror} */ { name, role, media }) => {
    const key = `${role} ${name}`
    if (role !== 'follower' && !lockedBuckets.has(key)) {
      lockedBuckets.set(key, [...await fetchPermissions(media, [], signal)].find(([, permissions]) => permissions.objectLock)?.[0])
    }
    return lockedBuckets.get(key)
  }
  const { start, refresh } = poller(2, signal, async () => {
    /** @type {{mirrors?: Mirror[]}} */
    const { mirrors = [] } = await call('MirrorService/ListMirrors', {}, signal)
    const locked = await Promise.all(mirrors.map(lockedBucketOf))
    update(cards, mirrors.length > 0 ? mirrors.map((mirror, i) => mirrorCard(mirror, locked[i], refresh)) : emptyCard())
  })
  await start()
}
