// The access keys of S3 clients.
import { call } from '../lib/api.js'
import { ask } from '../lib/dialog.js'
import { add, h } from '../lib/dom.js'
import { atoll } from '../lib/format.js'
import { menu } from '../lib/menu.js'
import { may } from '../lib/permissions.js'
import { poller } from '../lib/poll.js'
import { parseSeconds } from '../lib/quantity.js'
import { currentSession, isAdmin, loginFlags } from '../lib/session.js'
import { Table } from '../lib/table.js'
import { toast } from '../lib/toast.js'
import { button, card, command, pageHead, pill, when } from '../lib/widgets.js'

/**
 * @typedef {object} AccessKey
 * @property {string} id
 * @property {string} user
 * @property {string} created
 * @property {boolean} [readOnly]
 * @property {string} [bucket]
 * @property {boolean} [bucketDeleted]
 * @property {string} [prefix]
 * @property {string} [expires]
 */

/** @param {AccessKey} key */
const access = key => key.readOnly ? 'read' : 'full'

/** @param {AccessKey} key */
const scope = ({ bucket, prefix, bucketDeleted }) => (prefix ? `${bucket}/${prefix}` : bucket || 'all buckets') + (bucketDeleted ? ' (deleted)' : '')

/** @param {AccessKey} key */
const expired = ({ expires }) => !!expires && Date.parse(expires) <= Date.now()

/**
 * @param {string} chosen
 * @returns {Promise<import('../lib/dialog.js').Field>}
 */
async function userField(chosen) {
  /** @type {{users?: Array<{name: string, viewer?: boolean}>}} */
  const { users = [] } = await call('UserService/ListUsers')
  const names = [...new Set([chosen, ...users.filter(user => !user.viewer).map(user => user.name)])]
  return { name: 'user', label: 'User', value: chosen, options: names.map(name => [name, name]) }
}

/**
 * Asks for the limits of a new key, creates it, and shows its secret.
 * @param {import('../lib/types.js').Medium} [medium] the bucket to propose, with its owner
 * @returns {Promise<boolean>}
 */
export async function createAccessKey(medium) {
  const onlyReads = !!medium && !may(medium, 'write')
  return ask({
    title: 'New access key',
    note: onlyReads ? `${medium.name} is read-only, so the key can only read and list.` : 'A key may do what its user may do with buckets, unless you limit it.',
    button: 'Create',
    fields: [
      isAdmin() && await userField(medium?.owner ?? currentSession()?.user ?? 'root'),
      { name: 'bucket', label: 'Bucket', value: medium?.name, optional: true, placeholder: 'all' },
      { name: 'prefix', label: 'Prefix', optional: true, placeholder: 'none', help: 'Allows only the objects of that bucket whose names begin with it.' },
      { name: 'life', label: 'Expires after', optional: true, placeholder: 'never', help: 'A time such as 12h or 90d.' },
      !onlyReads && { name: 'readOnly', label: 'Allow only reading and listing', type: 'checkbox' },
    ],
    run: async ({ user, prefix, ...values }) => {
      const readOnly = onlyReads || !!values.readOnly
      const bucket = values.bucket.trim(), life = values.life.trim()
      // The server accepts a bucket that is yet to be created. Here that is more likely a mistyped name.
      if (bucket) await call('VolumeService/GetVolume', { name: bucket.split('--at--')[0] })
      /** @type {{key: AccessKey, secret: string}} */
      const { key, secret } = await call('S3Service/CreateAccessKey',
        { user, bucket, prefix, readOnly, life: life ? `${(await parseSeconds(life)).toFixed(9)}s` : undefined })
      toast(`Created the access key ${key.id}.`,
        atoll('s3 key create', [user], bucket && ['--bucket', bucket], prefix && ['--prefix', prefix], life && ['--expires', life], readOnly && '--read-only'))
      ask({
        title: 'Copy the secret now',
        note: `It is not shown again. This key of ${key.user} has ${access(key)} access to ${scope(key)}.`,
        body: h('div', {}, command(`AWS_ACCESS_KEY_ID=${key.id}`), command(`AWS_SECRET_ACCESS_KEY=${secret}`)),
      })
    },
  })
}

/** @param {AccessKey} key */
function revoke({ id, user }) {
  return ask({
    title: `Revoke ${id}?`,
    note: `Every server immediately refuses this key of ${user}, and the URLs that it has signed.`,
    button: 'Revoke',
    danger: true,
    run: async () => {
      await call('S3Service/RevokeAccessKey', { id })
      toast(`Revoked the access key ${id}.`, atoll('s3 key revoke', [id]))
    },
  })
}

/** @param {AccessKey} key */
function idCell(key) {
  return [
    h('code', {}, key.id),
    expired(key) && [' ', pill('expired', 'warn')],
    h('div', { class: 'soft' }, `${access(key)} access to ${scope(key)}`),
    isAdmin() && h('div', { class: 'narrow soft' }, `of ${key.user}`),
  ]
}

/** @type {import('../lib/types.js').Page} */
export async function accessKeysPage({ root, signal }) {
  const actionsCell = (/** @type {AccessKey} */ key) => menu(key.id, () => [{ label: 'Revoke…', run: () => revoke(key).then(refresh), danger: true }])
  const table = new Table(/** @type {import('../lib/table.js').TableOptions<AccessKey>} */ ({
    noun: ['key', 'keys'],
    key: key => key.id,
    searchText: key => `${key.id} ${key.user} ${access(key)} ${scope(key)} ${expired(key) ? 'expired' : ''}`,
    sort: 'Created',
    descending: true,
    empty: [h('h2', {}, 'No access keys yet'), h('p', {}, 'An S3 client needs one to use your buckets.'), command(atoll('s3 key create', [], loginFlags()))],
    columns: [
      { title: 'ID', class: 'name', sortBy: key => key.id, cell: idCell },
      isAdmin() && { title: 'User', class: 'minor', sortBy: key => key.user, cell: key => key.user },
      { title: 'Expires', class: 'minor', sortBy: key => key.expires ? Date.parse(key.expires) : Number.MAX_VALUE, cell: key => when(key.expires) ?? 'never' },
      { title: 'Created', class: 'minor', sortBy: key => Date.parse(key.created), cell: key => when(key.created) },
      { title: 'Actions', class: 'actions', cell: actionsCell },
    ],
  }))
  add(root, pageHead('S3 keys', button('New access key…', () => createAccessKey().then(refresh), 'main')), card(table.element))
  const { start, refresh } = poller(15, signal, async () => table.setRows((await call('S3Service/ListAccessKeys', {}, signal)).keys ?? []))
  await start()
}
