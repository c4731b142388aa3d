// What can be done with one version. Calls name it by its number, because its name can change.
import { call } from '../../lib/api.js'
import { ask } from '../../lib/dialog.js'
import { atoll } from '../../lib/format.js'
import { mediumLink } from '../../lib/links.js'
import { toast } from '../../lib/toast.js'
import { confirmIdentity } from '../media/identity.js'

/** @typedef {{medium: string, fullName: string, version: import('../../lib/types.js').Version}} Target */
/** @typedef {(target: Target) => Promise<boolean>} VersionAction reports whether the medium's page is outdated */

/** @param {Target} target */
const byNumber = ({ medium, version }) => `${medium}@${version.number}`

/** @type {VersionAction} */
export const restore = target => ask({
  title: `Restore ${target.fullName}?`,
  note: `The current state of ${target.medium} is saved as a version first. Stop the programs that use it.`,
  button: 'Restore',
  danger: true,
  run: async () => {
    await confirmIdentity({ id: target.version.mediumId, name: target.medium })
    const { saved } = await call('VersionService/RestoreVersion', { name: byNumber(target), backup: true })
    toast(`Restored ${target.fullName}.${saved ? ` The state before is version ${saved.number}.` : ''}`, atoll('restore', [target.fullName]))
  },
})

/** @type {VersionAction} */
export const clone = target => ask({
  title: `Clone ${target.fullName}`,
  note: 'Nothing is copied. The clone survives the deletion of its parent.',
  button: 'Clone',
  fields: [{ name: 'name', label: 'Name of the clone' }],
  run: async values => {
    const { name } = await call('VersionService/CloneVersion', { source: byNumber(target), name: values.name.trim() })
    toast(`Created ${name}.`, atoll('clone', [target.fullName, name]))
    location.hash = mediumLink(name)
  },
})

/** @type {VersionAction} */
export const describe = target => ask({
  title: `Edit ${target.fullName}`,
  fields: [
    { name: 'name', label: 'Name of the version', value: target.version.name, optional: true },
    { name: 'memo', label: 'Note', value: target.version.memo, optional: true },
  ],
  run: async ({ name, memo }) => {
    const newName = name === (target.version.name ?? '') ? undefined : name
    await call('VersionService/UpdateVersion', { name: byNumber(target), newName, memo })
    toast(`Changed ${byNumber(target)}.`)
  },
})

/** @type {VersionAction} */
export async function release(target) {
  await call('VersionService/ReleaseVersion', { name: byNumber(target) })
  toast(`${target.medium}@release now means ${target.fullName}.`, atoll('release', [target.fullName]))
  return true
}

/** @type {VersionAction} */
export async function toggleProtection(target) {
  const protect = !target.version.protected
  await call('VersionService/UpdateVersion', { name: byNumber(target), protected: protect })
  toast(`${target.fullName} ${protect ? 'cannot' : 'can'} be deleted now.`, atoll(protect ? 'protect' : 'unprotect', [target.fullName]))
  return true
}

/** @type {VersionAction} */
export const remove = target => ask({
  title: `Delete ${target.fullName}?`,
  note: 'This cannot be undone. Its clones are not affected.',
  button: 'Delete',
  danger: true,
  run: async () => {
    await confirmIdentity({ id: target.version.mediumId, name: target.medium })
    await call('VersionService/DeleteVersion', { name: byNumber(target) })
    toast(`Deleted ${target.fullName}.`, atoll('rm', [target.fullName]))
  },
})
