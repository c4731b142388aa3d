// The users of the cluster, and the account of the one who is logged in.
import { call, UserError } from '../lib/api.js'
import { ask } from '../lib/dialog.js'
import { add, fill, h } from '../lib/dom.js'
import { atoll, bytes, exactBytes } from '../lib/format.js'
import { menu } from '../lib/menu.js'
import { poller } from '../lib/poll.js'
import { parseLimit } from '../lib/quantity.js'
import { currentSession } from '../lib/session.js'
import { Table } from '../lib/table.js'
import { toast } from '../lib/toast.js'
import { bar, button, card, facts, pageHead, pill, when } from '../lib/widgets.js'
import { logIn } from '../shell/login.js'

/**
 * @typedef {object} User
 * @property {string} name
 * @property {boolean} [admin]
 * @property {boolean} [viewer]
 * @property {boolean} [hasPassword]
 * @property {{issuer?: string, suspended?: string}} [signOn]
 * @property {string} [created]
 * @property {string} [directory]
 * @property {string} [quotaBytes]
 * @property {string} [usedBytes]
 */

/** @type {import('../lib/dialog.js').Field[]} */
const passwordFields = [
  { name: 'password', label: 'Password', type: 'password' },
  { name: 'repeated', label: 'Password again', type: 'password' },
]

/** @param {Record<string, string>} values */
function confirmedPassword({ password, repeated }) {
  if (password !== repeated) throw new UserError('The two passwords differ.')
  return password
}

/** @param {User} user */
const role = user => user.admin ? 'administrator' : user.viewer ? 'viewer' : 'user'

/** @param {User} user */
export function usage({ usedBytes, quotaBytes }) {
  if (!quotaBytes) return bytes(usedBytes)
  const fraction = Number(usedBytes ?? 0) / Number(quotaBytes)
  return [`${bytes(usedBytes)} of ${bytes(quotaBytes)}`, bar([fraction, fraction > 0.9 ? 'bad' : ''])]
}

/** @param {User} user */
function nameCell(user) {
  const suspended = user.signOn?.suspended
  return [
    user.name, role(user) !== 'user' && [' ', pill(role(user), suspended ? 'soft' : 'accent')],
    suspended && [' ', pill('suspended', 'warn'), h('div', { class: 'soft' }, `Suspended because ${suspended}.`)],
    user.directory && h('div', { class: 'narrow soft' }, `in ${user.directory}`),
  ]
}

/** @param {User} user */
function passwordCell({ signOn, hasPassword }) {
  if (signOn) return 'single sign-on'
  return hasPassword ? 'set' : h('span', { class: 'soft' }, 'none')
}

function createUser() {
  return ask({
    title: 'New user',
    button: 'Create',
    fields: [
      { name: 'name', label: 'Name' },
      ...passwordFields,
      {
        name: 'role', label: 'Role',
        options: [['', 'User: sees their own and granted media'], ['viewer', 'Viewer: sees status and events, and no data'], ['admin', 'Administrator: may do everything']],
      },
    ],
    run: async values => {
      const { name } = await call('UserService/CreateUser', {
        name: values.name.trim(), password: confirmedPassword(values), strict: true, admin: values.role === 'admin', viewer: values.role === 'viewer',
      })
      toast(`Added the user ${name}.`, atoll('user add', [name], '--strict', values.role && `--${values.role}`))
    },
  })
}

/** @param {User} user */
function changePassword({ name }) {
  return ask({
    title: `New password for ${name}`,
    note: 'The user’s other sessions end.',
    fields: passwordFields,
    run: async values => {
      const password = confirmedPassword(values)
      await call('UserService/UpdateUser', { name, password })
      if (name === currentSession()?.user) await logIn({ user: name, password }) // this session has ended too
      toast(`Changed the password of ${name}.`, atoll('user passwd', [name]))
    },
  })
}

/** @param {User} user */
function changeQuota({ name, quotaBytes }) {
  return ask({
    title: `Quota of ${name}`,
    note: 'Counts one replica of all that the user owns, with versions and the trash.',
    fields: [{ name: 'quota', label: 'Quota', value: quotaBytes && exactBytes(quotaBytes), optional: true, placeholder: 'none' }],
    run: async ({ quota }) => {
      await call('NamespaceService/SetQuota', { user: name, bytes: await parseLimit('size', quota) })
      toast(`Changed the quota of ${name}.`, atoll('user quota', [name, quota.trim() || 'none']))
    },
  })
}

/** @param {User} user */
function toggleRole({ name, admin }) {
  const newRole = admin ? 'a plain user' : 'an administrator'
  return ask({
    title: `Make ${name} ${newRole}?`,
    note: admin ? 'A plain user sees only their own and granted media.' : 'An administrator may do everything, with all users’ data.',
    button: 'Change role',
    run: async () => {
      await call('UserService/UpdateUser', { name, admin: !admin })
      toast(`${name} is ${newRole} now.`)
    },
  })
}

/** @param {User} user */
function removeUser({ name }) {
  return ask({
    title: `Remove the user ${name}?`,
    note: 'The user’s media are not deleted, and no new user can have the name while they belong to it. The grants that the user has given or got end.',
    button: 'Remove',
    danger: true,
    run: async () => {
      await call('UserService/DeleteUser', { name })
      toast(`Removed the user ${name}.`, atoll('user rm', [name]))
    },
  })
}

/** @type {import('../lib/types.js').Page} */
export async function usersPage({ root, signal }) {
  const actionsCell = (/** @type {User} */ user) => {
    const other = user.name !== 'root' && user.name !== currentSession()?.user
    return menu(user.name, () => [
      !user.signOn && { label: 'Change password…', run: () => changePassword(user).then(refresh) },
      { label: 'Set quota…', run: () => changeQuota(user).then(refresh) },
      other && !user.viewer && !user.signOn && { label: 'Change role…', run: () => toggleRole(user).then(refresh) },
      other && { label: 'Remove…', run: () => removeUser(user).then(refresh), danger: true },
    ])
  }
  const table = new Table(/** @type {import('../lib/table.js').TableOptions<User>} */ ({
    noun: ['user', 'users'],
    key: user => user.name,
    searchText: user => `${user.name} ${role(user)}`,
    sort: 'Name',
    empty: 'No users.',
    columns: [
      { title: 'Name', class: 'name', sortBy: user => user.name, cell: nameCell },
      { title: 'Used', class: 'number', sortBy: user => Number(user.usedBytes ?? 0), cell: usage },
      { title: 'Directory', class: 'minor', sortBy: user => user.directory ?? '', cell: user => user.directory },
      { title: 'Password', class: 'minor', cell: passwordCell },
      { title: 'Created', class: 'minor', sortBy: user => user.created ?? '', cell: user => when(user.created) },
      { title: 'Actions', class: 'actions', cell: actionsCell },
    ],
  }))
  add(root, pageHead('Users', button('New user…', () => createUser().then(refresh), 'main')), card(table.element))
  const { start, refresh } = poller(15, signal, async () => table.setRows((await call('UserService/ListUsers', {}, signal)).users ?? []))
  await start()
}

/** @type {import('../lib/types.js').Page} */
export async function accountPage({ root, signal }) {
  const name = currentSession()?.user ?? ''
  /** @type {{users?: User[]}} */
  const { users = [] } = await call('UserService/ListUsers', {}, signal)
  const user = users.find(candidate => candidate.name === name) ?? { name }
  fill(root,
    pageHead('Your account', !user.signOn && button('Change password…', () => changePassword(user))),
    card(facts([
      ['Name', name], ['Role', role(user)], ['Signs in at', user.signOn?.issuer],
      ['Directory', user.directory], ['Used', usage(user)], ['Created', when(user.created)],
    ])))
}
