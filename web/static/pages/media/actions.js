// Creates, snapshots and removes media, from a list or from a medium's page.
import { call } from '../../lib/api.js'
import { askForEach, shortList } from '../../lib/bulk.js'
import { ask } from '../../lib/dialog.js'
import { atoll, plural } from '../../lib/format.js'
import { mediumLink } from '../../lib/links.js'
import { parseVolumeSize } from '../../lib/quantity.js'
import { loginFlags } from '../../lib/session.js'
import { toast } from '../../lib/toast.js'
import { confirmIdentity } from './identity.js'
import { kinds } from './kinds.js'
import { redundancyField } from './redundancy.js'

/** @typedef {import('../../lib/types.js').Medium} Medium */

// A command with more names than this is too long to show.
const maxNamesInCommand = 8

/**
 * @param {Medium[]} media the media, all of one kind
 * @returns {string} a name, or how many they are
 */
function subject(media) {
  return media.length === 1 ? media[0].name : plural(media.length, kinds[media[0].kind].noun)
}

/**
 * @param {import('../../lib/types.js').Kind} kind
 * @param {string} [directory] the only one in which the user may create media
 * @returns {string} a command with which this user can create a medium
 */
export function createCommand(kind, directory) {
  const [name, size] = kinds[kind].example
  return atoll(`${kind} create`, [directory ? `${directory}/${name}` : name, size], loginFlags())
}

/**
 * @param {import('../../lib/types.js').Kind} kind
 * @param {string} [directory] the only one in which the user may create media
 */
export async function createMedium(kind, directory) {
  await ask({
    title: `New ${kinds[kind].noun}`,
    button: 'Create',
    fields: [
      { name: 'name', label: 'Name', value: directory && `${directory}/`, help: directory && `You can create media only in ${directory}.` },
      kind === 'volume' && { name: 'size', label: 'Size', value: '10G', help: '10G and 10 GiB are binary, 10GB is decimal.' },
      await redundancyField(),
    ],
    run: async ({ name, size, redundancy }) => {
      const parsed = size ? await parseVolumeSize(size) : undefined
      const medium = await call('VolumeService/CreateVolume', { name: name.trim(), kind, redundancy, sizeBytes: parsed?.bytes })
      toast(`Created ${medium.name}.${parsed?.rounded ? ' Its size is rounded up to a multiple of 4 KiB.' : ''}`,
        atoll(`${kind} create`, [medium.name, size], redundancy && ['--redundancy', redundancy]))
      location.hash = mediumLink(medium.name)
    },
  })
}

/**
 * @param {Medium[]} media
 * @returns {Promise<boolean>} whether it was done
 */
export function snapshotMedia(media) {
  const names = media.map(medium => medium.name)
  return ask({
    title: `Snapshot ${subject(media)}`,
    note: media.length === 1 ? 'Creates a version without copying data. Clients keep running.' : 'Creates a version of each, at the same instant.',
    body: media.length > 1 && shortList(names),
    button: 'Snapshot',
    fields: [
      { name: 'name', label: 'Name of the version', optional: true, placeholder: 'optional' },
      { name: 'memo', label: 'Note', optional: true, placeholder: 'optional' },
    ],
    run: async ({ name, memo }) => {
      const { versions } = await call('VersionService/CreateVersion', { media: names, name, memo })
      toast(media.length === 1 ? `Created ${names[0]}@${name || versions[0].number}.` : `Created versions of ${subject(media)}.`,
        names.length > maxNamesInCommand ? undefined : atoll('snapshot', names, name && ['--name', name], memo && ['-m', memo]))
    },
  })
}

/**
 * @param {Medium[]} media
 * @returns {Promise<boolean>} whether any was removed
 */
export async function removeMedia(media) {
  const removed = await askForEach({
    title: `Move ${subject(media)} to the trash?`,
    note: 'You can restore a medium, with its versions, until it expires from the trash.' +
      (media.some(medium => medium.lockedUntil) ? ' One with locked versions stays there, and keeps its space, until the last lock ends.' : ''),
    button: 'Move to trash',
    danger: true,
    items: media,
    label: medium => medium.name,
    each: async medium => {
      await confirmIdentity(medium)
      await call('TrashService/MoveToTrash', { name: medium.name })
    },
  })
  if (removed.length === 0) return false
  toast(`Moved ${subject(removed)} to the trash.`, removed.length === 1 ? atoll('trash mv', [removed[0].name]) : undefined)
  return true
}
