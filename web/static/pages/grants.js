// Grants: who may read or write another user's media.
import { call } from '../lib/api.js'
import { ask } from '../lib/dialog.js'
import { add, h } from '../lib/dom.js'
import { atoll } from '../lib/format.js'
import { mediumLink } from '../lib/links.js'
import { menu } from '../lib/menu.js'
import { may } from '../lib/permissions.js'
import { poller } from '../lib/poll.js'
import { currentSession, isAdmin } from '../lib/session.js'
import { Table } from '../lib/table.js'
import { toast } from '../lib/toast.js'
import { button, card, cardHead, pageHead, pill } from '../lib/widgets.js'
import { confirmIdentity } from './media/identity.js'

/** @typedef {import('../lib/types.js').Medium} Medium */
/** @typedef {{path: string, kind: string, owner: string, user: string, access: string}} Grant */

/**
 * @param {string} value
 * @returns {import('../lib/dialog.js').Field}
 */
const accessField = value => ({ name: 'access', label: 'Access', value, options: [['read', 'Read: contents and versions'], ['write', 'Write: also change the contents']] })

/**
 * @param {string} path
 * @param {string} user
 * @param {string} access
 */
async function setGrant(path, user, access) {
  await call('NamespaceService/SetGrant', { path, user, access })
  toast(access === 'none' ? `Withdrew the grant of ${user} for ${path}.` : `${user} can ${access} ${path}.`, atoll('grant', [path, user, access]))
}

/** @param {Medium} [medium] without one, the dialog asks for a path */
function createGrant(medium) {
  return ask({
    title: medium ? `Share ${medium.name}` : 'New grant',
    note: 'A grant is no right to delete, configure, publish or share a medium.',
    button: 'Grant',
    fields: [
      !medium && { name: 'path', label: 'Medium or directory', help: 'A directory covers all its owner’s media in it, also future ones.' },
      { name: 'user', label: 'User' },
      accessField('read'),
    ],
    run: async ({ path, user, access }) => {
      if (medium) await confirmIdentity(medium)
      await setGrant(medium?.name ?? path.trim().replace(/^\/|\/$/g, ''), user.trim(), access)
    },
  })
}

/** @param {Grant} grant */
const target = ({ path, kind }) => kind === 'dir' ? `the directory ${path}` : path

/** @param {Grant} grant */
function changeGrant(grant) {
  return ask({
    title: `Access of ${grant.user} to ${target(grant)}`,
    note: 'Lowering it closes the user’s connections.',
    fields: [accessField(grant.access)],
    run: ({ access }) => setGrant(grant.path, grant.user, access),
  })
}

/** @param {Grant} grant */
function withdrawGrant(grant) {
  return ask({
    title: `Withdraw the grant of ${grant.user} for ${target(grant)}?`,
    note: 'The user’s connections and mounts end, and unsynced writes can fail.',
    button: 'Withdraw',
    danger: true,
    run: () => setGrant(grant.path, grant.user, 'none'),
  })
}

/** @param {Grant} grant */
function pathCell({ path, kind, user }) {
  return [kind === 'dir' ? [path, ' ', pill('directory')] : h('a', { href: mediumLink(path) }, path), h('div', { class: 'narrow soft' }, `to ${user}`)]
}

/**
 * @param {string} path lists only the grants that cover it, unless it is empty
 * @param {AbortSignal} signal
 */
function grantsTable(path, signal) {
  const actionsCell = (/** @type {Grant} */ grant) => (isAdmin() || grant.owner === currentSession()?.user) &&
    menu(`grant of ${grant.user} for ${grant.path}`, () => [
      { label: 'Change access…', run: () => changeGrant(grant).then(refresh) },
      { label: 'Withdraw…', run: () => withdrawGrant(grant).then(refresh), danger: true },
    ])
  const table = new Table(/** @type {import('../lib/table.js').TableOptions<Grant>} */ ({
    noun: ['grant', 'grants'],
    key: grant => `${grant.user}/${grant.path}`,
    searchText: path ? undefined : grant => `${grant.path} ${grant.owner} ${grant.user} ${grant.access}`,
    empty: path ? 'Not shared with any user.' : [h('h2', {}, 'No grants yet'), h('p', {}, 'A grant lets another user read or write a medium, or the media in a directory.')],
    columns: [
      { title: 'Path', class: 'name', sortBy: grant => grant.path, cell: pathCell },
      !path && { title: 'Owner', class: 'minor', sortBy: grant => grant.owner, cell: grant => grant.owner },
      { title: 'User', class: 'minor', sortBy: grant => grant.user, cell: grant => grant.user },
      { title: 'Access', sortBy: grant => grant.access, cell: ({ access }) => pill(access, access === 'write' ? 'accent' : 'soft') },
      { title: 'Actions', class: 'actions', cell: actionsCell },
    ],
  }))
  const { start, refresh } = poller(15, signal, async () => table.setRows((await call('NamespaceService/ListGrants', { path }, signal)).grants ?? []))
  return { element: table.element, start, refresh }
}

/**
 * @param {HTMLElement} element
 * @param {Medium} medium
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export async function grantsCard(element, medium, signal) {
  const table = grantsTable(medium.name, signal)
  add(element, cardHead('Grants', may(medium, 'SetGrant') && button('Share…', () => createGrant(medium).then(table.refresh))), table.element)
  await table.start()
}

/** @type {import('../lib/types.js').Page} */
export async function grantsPage({ root, signal }) {
  const table = grantsTable('', signal)
  add(root, pageHead('Grants', button('New grant…', () => createGrant().then(table.refresh), 'main')), card(table.element))
  await table.start()
}
