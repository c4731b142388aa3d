// What a plain user has: media, quota and directory.
import { call, pagesOf } from '../../lib/api.js'
import { h } from '../../lib/dom.js'
import { plural } from '../../lib/format.js'
import { currentSession } from '../../lib/session.js'
import { facts, pill } from '../../lib/widgets.js'
import { kinds } from '../media/kinds.js'
import { usage } from '../users.js'

/** @typedef {import('../../lib/types.js').Medium} Medium */
/** @typedef {{user?: import('../users.js').User, media: Medium[]}} Holdings */

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Holdings>}
 */
export async function fetchHoldings(signal) {
  /** @type {{users?: import('../users.js').User[]}} */
  const { users = [] } = await call('UserService/ListUsers', {}, signal)
  /** @type {Medium[]} */
  const media = []
  for await (const page of pagesOf('VolumeService/ListVolumes', { kind: 'all' }, signal)) media.push(...page.volumes ?? [])
  return { user: users.find(user => user.name === currentSession()?.user), media }
}

/**
 * @param {Holdings} holdings
 * @returns {import('../../lib/dom.js').Child[]}
 */
export function ownCard({ user, media }) {
  const link = (/** @type {import('../../lib/types.js').Kind} */ kind, /** @type {string} */ href) =>
    h('a', { href }, plural(media.filter(medium => medium.kind === kind).length, kinds[kind].noun))
  const [degraded, critical] = ['degraded', 'critical'].map(health => media.filter(medium => medium.health === health).length)
  return [h('h2', {}, 'Your media'), facts([
    ['Media', [link('volume', '#volumes'), ', ', link('fs', '#fs'), ', ', link('db', '#db')]],
    degraded + critical > 0 && ['Health', [critical > 0 && [pill(`${critical} critical`, 'bad'), ' '], degraded > 0 && pill(`${degraded} degraded`, 'warn')]],
    ['Used', user && usage(user)],
    !user?.quotaBytes && ['Quota', 'none'],
    ['Directory', user?.directory],
  ])]
}
