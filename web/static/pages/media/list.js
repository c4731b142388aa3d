// The list of all volumes, file systems or databases.
import { call, pagesOf, UserError } from '../../lib/api.js'
import { isBucket } from '../../lib/buckets.js'
import { add, h } from '../../lib/dom.js'
import { bytes, diskClasses, redundancy } from '../../lib/format.js'
import { filesLink, keysLink, mediumLink } from '../../lib/links.js'
import { menuOf } from '../../lib/menu.js'
import { fetchClusterPermissions, fetchPermissions, may } from '../../lib/permissions.js'
import { poller } from '../../lib/poll.js'
import { healthTones } from '../../lib/problems.js'
import { isAdmin } from '../../lib/session.js'
import { Table } from '../../lib/table.js'
import { attempt, button, card, command, pageHead, pill, when } from '../../lib/widgets.js'
import { createCommand, createMedium, removeMedia, snapshotMedia } from './actions.js'
import { kinds } from './kinds.js'
import { marks } from './marks.js'

/** @typedef {import('../../lib/types.js').Medium} Medium */
/** @typedef {import('../../lib/types.js').Kind} Kind */

/**
 * A column of figures. The server leaves out those that it does not know.
 * @param {string} title
 * @param {(medium: Medium) => string | number | undefined} value
 * @param {(value: string | number) => string} format
 * @param {string} [classes]
 * @returns {import('../../lib/table.js').Column<Medium>}
 */
function figures(title, value, format, classes = '') {
  return {
    title,
    class: `number ${classes}`,
    sortBy: medium => Number(value(medium) ?? -1),
    cell: medium => {
      const figure = value(medium)
      return figure === undefined ? h('span', { class: 'soft', title: 'Not counted yet' }, '?') : format(figure)
    },
  }
}

/** @param {Medium} medium */
function healthCell({ health }) {
  return health && pill(health, healthTones[health])
}

/** @param {Medium} medium */
function nameCell(medium) {
  return [
    h('a', { href: mediumLink(medium.name) }, medium.name),
    marks(medium),
    medium.parent && [' ', pill('clone')],
    diskClasses(medium) && [' ', pill(diskClasses(medium))],
    medium.health && medium.health !== 'healthy' && h('div', { class: 'narrow' }, healthCell(medium)),
    medium.description && h('div', { class: 'soft' }, medium.description),
  ]
}

/**
 * Offers an action for a selection. That can reach to other pages of the list, whose permissions are not known yet.
 * @param {string} label
 * @param {import('../../lib/permissions.js').Call} needed
 * @param {(media: Medium[]) => Promise<void>} run
 * @returns {import('../../lib/table.js').BulkAction<Medium>}
 */
function bulkAction(label, needed, run) {
  return {
    label,
    applies: medium => !medium.permissions || may(medium, needed),
    async run(media) {
      const found = await fetchPermissions(media.map(medium => medium.name), [needed])
      const allowed = media.filter(medium => may({ permissions: found.get(medium.name) }, needed))
      if (allowed.length === 0) throw new UserError('You may not do this with any of the selected media.')
      await run(allowed)
    },
  }
}

/**
 * @param {Kind} kind
 * @param {string | undefined} directory the only one in which the user may create media
 * @param {() => Promise<void>} refresh
 * @param {() => void} turned
 * @returns {Table<Medium>}
 */
function mediaTable(kind, directory, refresh, turned) {
  const { noun, about } = kinds[kind]
  const snapshot = (/** @type {Medium[]} */ media) => snapshotMedia(media).then(refresh)
  const remove = (/** @type {Medium[]} */ media) => removeMedia(media).then(refresh)
  const actionsCell = (/** @type {Medium} */ medium) => [
    kind === 'fs' && h('a', { href: filesLink(medium.name) }, 'Files'),
    kind === 'db' && h('a', { href: keysLink(medium.name) }, 'Keys'),
    menuOf(medium.name, [
      may(medium, 'CreateVersion') && { label: 'Snapshot…', run: () => snapshot([medium]) },
      may(medium, 'MoveToTrash') && { label: 'Move to trash…', run: () => remove([medium]), danger: true },
    ]),
  ]
  return new Table(/** @type {import('../../lib/table.js').TableOptions<Medium>} */ ({
    noun: [noun, noun + 's'],
    key: medium => medium.id,
    label: medium => medium.name,
    searchText: medium => [medium.name, medium.owner, medium.description, medium.health !== 'healthy' && medium.health, isBucket(medium) && 'bucket', medium.public && 'public']
      .filter(Boolean).join(' '),
    sort: 'Name',
    empty: [h('h2', {}, `No ${noun}s yet`), h('p', {}, about), command(createCommand(kind, directory))],
    bulkActions: [bulkAction('Snapshot…', 'CreateVersion', snapshot), { ...bulkAction('Move to trash…', 'MoveToTrash', remove), danger: true }],
    turned,
    columns: [
      { title: 'Name', class: 'name', sortBy: medium => medium.name, cell: nameCell },
      { title: 'Health', class: 'minor', sortBy: medium => medium.health ?? '', cell: healthCell },
      kind === 'volume' && figures('Size', medium => medium.sizeBytes, bytes),
      figures('Used', medium => medium.mappedBytes, bytes),
      figures('Versions', medium => medium.versions, String, 'minor'),
      kind === 'volume' && figures('Clients', medium => medium.connections ?? 0, String, 'minor'),
      { title: 'Redundancy', class: 'minor', sortBy: medium => medium.redundancy ?? '', cell: medium => redundancy(medium.redundancy) },
      isAdmin() && { title: 'Owner', class: 'minor', sortBy: medium => medium.owner ?? '', cell: medium => medium.owner },
      { title: 'Created', class: 'minor', sortBy: medium => Date.parse(medium.created), cell: medium => when(medium.created) },
      { title: 'Actions', class: 'actions', cell: actionsCell },
    ],
  }))
}

/**
 * Has the server count the media that it listed without figures, and fills these in.
 * @param {Medium[]} media
 * @param {AbortSignal} signal
 * @returns {Promise<boolean>} whether any changed
 */
async function countMissing(media, signal) {
  const names = media.filter(medium => medium.mappedBytes === undefined).map(medium => medium.name)
  if (names.length === 0) return false
  /** @type {{volumes?: Medium[]}} */
  const { volumes = [] } = await call('VolumeService/CountMedia', { names }, signal).catch(() => ({})) // After an error the "?" stays.
  for (const { id, mappedBytes, versions } of volumes) Object.assign(media.find(medium => medium.id === id) ?? {}, { mappedBytes, versions })
  return volumes.length > 0
}

/**
 * @param {Kind} kind
 * @returns {import('../../lib/types.js').Page}
 */
export function mediaPage(kind) {
  return async ({ root, signal }) => {
    const { directory } = await fetchClusterPermissions([], signal)
    const table = mediaTable(kind, directory, () => refresh(), () => attempt(() => permit(table.visible.filter(medium => !medium.permissions))))
    add(root, pageHead(kinds[kind].title, button(`New ${kinds[kind].noun}…`, () => createMedium(kind, directory), 'main')), card(table.element))

    /** @type {Medium[]} */
    let shown = []
    /** @type {Map<string | undefined, import('../../lib/permissions.js').Permissions>} by the medium's ID */
    const known = new Map()
    const show = (/** @type {Medium[]} */ media) => {
      shown = media
      for (const medium of media) medium.permissions = known.get(medium.id)
      table.setRows(media)
    }
    // Permissions cost the server a lookup for each medium, so only those on the screen are fetched.
    const permit = async (/** @type {Medium[]} */ media) => {
      const found = await fetchPermissions(media.map(medium => medium.name), ['CreateVersion', 'MoveToTrash'], signal)
      for (const permissions of found.values()) known.set(permissions.id, permissions)
      if (found.size > 0) show(shown)
    }

    let complete = false
    const { start, refresh } = poller(5, signal, async () => {
      /** @type {Medium[]} */
      const media = []
      for await (const page of pagesOf('VolumeService/ListVolumes', { kind }, signal)) {
        media.push(...page.volumes ?? [])
        if (!complete && page.next && media.length > 0) show(media) // a long list shows as it arrives
      }
      complete = true
      show(media)
      await permit(table.visible)
      if (await countMissing(table.visible, signal)) show(media)
    })
    await start()
  }
}
