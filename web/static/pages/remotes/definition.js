// The dialogs that add and remove a remote.
import { call, UserError } from '../../lib/api.js'
import { ask } from '../../lib/dialog.js'
import { atoll } from '../../lib/format.js'
import { parseLimit } from '../../lib/quantity.js'
import { toast } from '../../lib/toast.js'

/** @type {Array<import('../../lib/dialog.js').Field & {flag: string}>} */
const options = [
  {
    name: 'keyFile', flag: '--key-file', label: 'Key file',
    help: 'Create it with "atoll remote keygen FILE", and keep a copy outside the cluster. Nobody can restore without it.',
  },
  { name: 'credentialsFile', flag: '--credentials-file', label: 'Credentials file', help: 'For S3 or another cluster.' },
  { name: 'existing', flag: '--existing', type: 'checkbox', label: 'Fail if there is no store at the address' },
  { name: 'readOnly', flag: '--read-only', type: 'checkbox', label: 'Read-only: only list, verify and restore' },
  { name: 'unencrypted', flag: '--unencrypted', type: 'checkbox', label: 'Use no key: whoever can read the store can read the data', advanced: true },
  { name: 'rate', flag: '--rate', label: 'Rate limit', placeholder: 'such as 50M', help: 'Per second and server.', advanced: true },
  { name: 'caFile', flag: '--remote-ca-file', label: 'CA file', advanced: true },
  { name: 'region', flag: '--region', label: 'S3 region', advanced: true },
  { name: 'profile', flag: '--profile', label: 'Profile in the credentials file', advanced: true },
  { name: 'proxy', flag: '--proxy', label: 'Proxy', placeholder: 'http://HOST:PORT', advanced: true },
  { name: 'virtualHost', flag: '--virtual-host', type: 'checkbox', label: 'Send S3 requests to BUCKET.HOST', advanced: true },
]

/** @type {Record<string, string>} */
const storeNotes = { created: ' Created a new, empty store.', found: ' Found an existing store.' }

/** @returns {Promise<boolean>} */
export function addRemote() {
  return ask({
    title: 'Add a remote',
    note: 'Give the paths of files that every server has, not the secrets themselves.',
    button: 'Add',
    fields: [
      { name: 'name', label: 'Name' },
      { name: 'address', label: 'Address', help: 'https://HOST/BUCKET, s3://BUCKET, a shared /DIRECTORY, or atoll://HOST:PORT for mirrors.' },
      ...options.map(option => ({ ...option, optional: true })),
    ],
    run: async values => {
      const name = values.name.trim()
      const address = values.address.trim()
      const given = options.filter(option => values[option.name]?.trim())
        .map(option => ({ ...option, value: option.type === 'checkbox' || values[option.name].trim() }))
      const { existing, ...remote } = Object.fromEntries(given.map(option => [option.name, option.value]))
      if (!remote.keyFile && !remote.unencrypted && !address.startsWith('atoll:')) {
        throw new UserError('A store needs a key file, or "Use no key" under "More options".')
      }
      const rate = await parseLimit('rate', values.rate)
      const { store } = await call('RemoteService/AddRemote', { remote: { ...remote, name, address, rate }, existing })
      toast(`Added ${name}.${storeNotes[store] ?? ''}`,
        atoll('remote add', [name, address], given.flatMap(({ flag, value }) => value === true ? [flag] : [flag, value])))
    },
  })
}

/**
 * @param {string} name
 * @returns {Promise<boolean>}
 */
export function removeRemote(name) {
  return ask({
    title: `Remove the remote ${name}?`,
    note: 'Nothing at the remote is deleted, and you can add it again.',
    fields: [{ name: 'force', type: 'checkbox', label: 'Force: also end the rules, schedules and tasks that use it' }],
    button: 'Remove',
    danger: true,
    run: async ({ force }) => {
      await call('RemoteService/RemoveRemote', { name, force: Boolean(force) })
      toast(`Removed ${name}.`, atoll('remote rm', [name], force && '--force'))
    },
  })
}
