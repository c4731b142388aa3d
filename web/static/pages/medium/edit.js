// The dialogs that change a medium. Each reports whether it did.
import { call, UserError } from '../../lib/api.js'
import { bucketProperty, isBucket, isBucketName } from '../../lib/buckets.js'
import { ask } from '../../lib/dialog.js'
import { atoll, bytes, exactBytes, redundancy } from '../../lib/format.js'
import { mediumLink } from '../../lib/links.js'
import { parseLimit, parseVolumeSize } from '../../lib/quantity.js'
import { toast } from '../../lib/toast.js'
import { confirmIdentity } from '../media/identity.js'
import { redundancyField } from '../media/redundancy.js'

/** @typedef {(medium: import('../../lib/types.js').Medium) => Promise<boolean>} Dialog */

/** @type {Dialog} */
export const resize = ({ id, name, sizeBytes }) => ask({
  title: `Resize ${name}`,
  button: 'Resize',
  fields: [
    { name: 'size', label: 'New size', value: exactBytes(sizeBytes), help: 'A size such as 20G, or a change such as +5G.' },
    { name: 'shrink', label: 'Allow shrinking, which discards the data beyond the new size', type: 'checkbox' },
  ],
  run: async ({ size, shrink }) => {
    const parsed = await parseVolumeSize(size, sizeBytes)
    if (BigInt(parsed.bytes) < BigInt(sizeBytes ?? 0) && !shrink) {
      throw new UserError(`${bytes(parsed.bytes)} is less than the present size. Allow shrinking to confirm.`)
    }
    await confirmIdentity({ id, name })
    await call('VolumeService/ResizeVolume', { name, sizeBytes: parsed.bytes, shrink: !!shrink })
    toast(`Resized ${name} to ${bytes(parsed.bytes)}${parsed.rounded ? ', rounded up to a multiple of 4 KiB' : ''}.`,
      atoll('volume resize', [name, exactBytes(parsed.bytes).replace(' ', '')], shrink && '--shrink'))
  },
})

/** @type {Dialog} */
export const changeRedundancy = async ({ name, kind, redundancy: current, permissions }) => ask({
  title: `Redundancy of ${name}`,
  note: 'Existing data is converted in the background. ' +
    (permissions?.holdsLocks ? 'It holds locks, so its redundancy cannot be lowered.' : 'Fewer replicas apply only to new data.'),
  fields: [await redundancyField(current, permissions?.holdsLocks)],
  run: async values => {
    await call('VolumeService/SetSettings', { name, redundancy: values.redundancy })
    toast(`Changed the redundancy of ${name}: ${redundancy(values.redundancy)}.`, atoll(`${kind} set`, [name], '--redundancy', values.redundancy))
  },
})

/** @type {Dialog} */
export const changeMinReplicas = ({ name, kind, minReplicas }) => ask({
  title: `Minimum replicas of ${name}`,
  note: 'Writes wait while fewer replicas than this can be written.',
  fields: [{ name: 'minimum', label: 'Minimum', value: String(minReplicas ?? 0), help: 'With 0, the minimum of the cluster applies.' }],
  run: async ({ minimum }) => {
    if (!/^\d$/.test(minimum)) throw new UserError('Enter a number from 0 to 5.')
    await call('VolumeService/SetSettings', { name, minReplicas: Number(minimum) })
    toast(`Changed the minimum replicas of ${name}.`, atoll(`${kind} set`, [name], '--min-replicas', minimum))
  },
})

/** @type {Dialog} */
export const changeQuota = ({ name, quotaBytes }) => ask({
  title: `Quota of ${name}`,
  note: 'Counts one replica of the data, versions included. Beyond it, writes fail as on a full disk.',
  fields: [{ name: 'quota', label: 'Quota', value: quotaBytes && exactBytes(quotaBytes), optional: true, placeholder: 'none' }],
  run: async ({ quota }) => {
    await call('NamespaceService/SetQuota', { name, bytes: await parseLimit('size', quota) })
    toast(`Changed the quota of ${name}.`, atoll('quota', [name, quota.trim() || 'none']))
  },
})

/** @type {Dialog} */
export const toggleBucket = medium => {
  const { name } = medium
  /**
   * @param {boolean} on
   * @returns {Promise<void>}
   */
  const set = async on => {
    await confirmIdentity(medium)
    await call('NamespaceService/SetProperties', { path: name, properties: { [bucketProperty]: on ? 'true' : '' } })
    toast(`${name} is ${on ? 'now' : 'no longer'} a bucket.`, atoll(`s3 bucket ${on ? 'enable' : 'disable'}`, [name]))
  }
  if (isBucket(medium)) {
    return ask({ title: `Stop serving ${name} as a bucket?`, note: 'S3 clients lose access. The files stay, and the bucket is private if it is served again.', button: 'Stop serving', danger: true, run: () => set(false) })
  }
  if (!isBucketName(name)) {
    return ask({
      title: `${name} cannot be a bucket`,
      note: 'Rename it first. A bucket is outside any directory, and its name has 3 to 63 lower-case letters, digits, dots and hyphens as in a host name, without “--at--”.',
    })
  }
  return ask({
    title: `Serve ${name} as a bucket?`,
    note: 'S3 clients can then use its files with an access key of its owner. From their first request on, releases without S3 cannot open it or its later versions.',
    button: 'Serve as a bucket',
    run: () => set(true),
  })
}

/** @type {Dialog} */
export const rename = ({ name, ...medium }) => ask({
  title: `Rename ${name}`,
  note: isBucket({ name, ...medium })
    ? 'S3 clients need the new name immediately. The bucket keeps its policy and its access keys. In a directory, it is not served.'
    : 'Clients need the new name when they next connect.',
  button: 'Rename',
  fields: [{ name: 'to', label: 'New name', value: name }],
  run: async ({ to }) => {
    if (to.trim() === name) return
    const { path } = await call('NamespaceService/Rename', { from: name, to: to.trim() })
    toast(`Renamed ${name} to ${path}.`, atoll('mv', [name, path]))
    location.replace(mediumLink(path))
  },
})

/** @type {Dialog} */
export const changeOwner = async ({ name, owner = 'root' }) => {
  /** @type {{users?: Array<{name: string, viewer?: boolean}>}} */
  const { users = [] } = await call('UserService/ListUsers')
  const names = [...new Set([owner, ...users.filter(user => !user.viewer).map(user => user.name)])]
  return ask({
    title: `Owner of ${name}`,
    note: 'The former owner loses access, and so do those with a grant.',
    fields: [{ name: 'owner', label: 'Owner', value: owner, options: names.map(user => [user, user]) }],
    run: async values => {
      await call('NamespaceService/ChangeOwner', { path: name, owner: values.owner })
      toast(`${name} now belongs to ${values.owner}.`, atoll('chown', [values.owner, name]))
    },
  })
}

/** @type {Dialog} */
export const flatten = ({ name }) => ask({
  title: `Flatten ${name}?`,
  note: 'Copies the data that it shares with its parent, in the background. Then a deleted parent’s space can be freed.',
  button: 'Flatten',
  run: async () => {
    await call('VersionService/Flatten', { name })
    toast(`Flattening ${name} in the background.`, atoll('flatten', [name], '--background'))
  },
})
