// The page of one volume, file system or database.
import { call } from '../../lib/api.js'
import { isBucket } from '../../lib/buckets.js'
import { add, fill, h, update } from '../../lib/dom.js'
import { filesLink, keysLink } from '../../lib/links.js'
import { menuOf } from '../../lib/menu.js'
import { fetchPermissions, may, mediumCalls } from '../../lib/permissions.js'
import { isDenied, poller } from '../../lib/poll.js'
import { explain, isAbort } from '../../lib/toast.js'
import { listVersions } from '../../lib/versions.js'
import { button, card, pageHead } from '../../lib/widgets.js'
import { bucketPanel } from '../bucket/panel.js'
import { grantsCard } from '../grants.js'
import { removeMedia, snapshotMedia } from '../media/actions.js'
import { kinds } from '../media/kinds.js'
import { marks } from '../media/marks.js'
import { allocationMap } from './allocation.js'
import { connectCard } from './connect.js'
import { details } from './details.js'
import { changeOwner, flatten, rename } from './edit.js'
import { healthPanel } from './health.js'
import { versionTree } from './tree.js'

/** @typedef {import('../../lib/types.js').Medium} Medium */

/**
 * Runs a dialog on the medium as it is now, and then refreshes the page.
 * @typedef {(dialog: (medium: Medium) => Promise<unknown>) => Promise<void>} Edit
 */

/**
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<Medium>} with the user's permissions
 */
async function fetchMedium(name, signal) {
  /** @type {[Medium, Map<string, import('../../lib/permissions.js').Permissions>]} */
  const [medium, found] = await Promise.all([call('VolumeService/GetVolume', { name }, signal), fetchPermissions([name], mediumCalls, signal)])
  const parents = await fetchPermissions(medium.parent?.split('@', 1) ?? [], [], signal)
  return { ...medium, permissions: [...found.values()][0], parentReadable: parents.size > 0 }
}

/**
 * @param {Medium} medium
 * @param {HTMLElement} marked holds the marks
 * @param {Edit} edit
 */
function head(medium, marked, edit) {
  const { path, title } = kinds[medium.kind]
  const remove = async () => {
    if (await removeMedia([medium])) location.hash = path
  }
  return pageHead([h('a', { class: 'parent', href: '#' + path }, title), medium.name, marked],
    medium.kind === 'fs' && h('a', { class: 'button', href: filesLink(medium.name) }, 'Files'),
    medium.kind === 'db' && h('a', { class: 'button', href: keysLink(medium.name) }, 'Keys'),
    may(medium, 'CreateVersion') && button('Snapshot…', () => edit(current => snapshotMedia([current])), 'main'),
    menuOf(medium.name, [
      may(medium, 'Rename') && { label: 'Rename…', run: () => rename(medium) },
      may(medium, 'ChangeOwner') && { label: 'Change owner…', run: () => edit(changeOwner) },
      may(medium, 'Flatten') && !!medium.parent && { label: 'Flatten…', run: () => edit(flatten) },
      may(medium, 'MoveToTrash') && { label: 'Move to trash…', run: remove, danger: true },
    ]))
}

/**
 * Shows a part's failure in its place. The rest of the page matters most when a medium is unwell.
 * @param {HTMLElement} element
 * @param {Promise<unknown>} drawing
 */
function contain(element, drawing) {
  return drawing.catch(error => {
    if (!isAbort(error)) fill(element, h('p', { class: 'error' }, explain(error)))
  })
}

/** @type {import('../../lib/types.js').Page} */
export async function mediumPage({ root, signal, argument, setSection }) {
  const [name] = argument.split('@')
  let medium = await fetchMedium(name, signal)
  setSection(kinds[medium.kind].path)

  /** @type {Edit} */
  const edit = async dialog => {
    if (await dialog(medium)) await Promise.all([detailsPoller.refresh(), versionsPoller.refresh()])
  }
  const detailsCard = card(details(medium, edit))
  const marked = h('span', { class: 'marks' }, marks(medium))
  const connect = card()
  const bucket = h('div', { class: 'page' })
  const grants = card()
  const health = h('div', { class: 'page' })
  const tree = versionTree(medium, edit)
  const allocation = medium.kind === 'volume' ? allocationMap(signal) : undefined
  add(root, head(medium, marked, edit), h('div', { class: 'cards' }, detailsCard, connect), bucket, health, tree.element, grants, allocation?.element)

  let bucketLife = new AbortController()
  const showGateways = () => {
    bucketLife.abort()
    bucketLife = new AbortController()
    fill(bucket)
    return Promise.all([
      contain(connect, connectCard(connect, medium, signal)),
      isBucket(medium) && contain(bucket, bucketPanel(bucket, medium, detailsPoller.refresh, AbortSignal.any([signal, bucketLife.signal]))),
    ])
  }
  const offers = (/** @type {Medium} */ { permissions, parent }) => JSON.stringify([permissions?.calls, permissions?.readOnly, !parent])
  const drawnFor = offers(medium)
  const detailsPoller = poller(5, signal, async () => {
    const before = medium
    medium = await fetchMedium(name, signal)
    if (offers(medium) !== drawnFor && !document.querySelector('dialog[open]')) {
      dispatchEvent(new Event('hashchange')) // This draws the page again, since all its parts offer actions.
      return
    }
    update(detailsCard, details(medium, edit))
    update(marked, marks(medium))
    allocation?.setVolume(medium)
    if (isBucket(medium) !== isBucket(before)) await showGateways()
  })
  const versionsPoller = poller(10, signal, async () => {
    try {
      const history = await listVersions(name, signal)
      const { children = [] } = await call('VersionService/ListChildren', { name, descendants: true }, signal)
      tree.show(history, children)
      allocation?.setVersions(history.versions)
    } catch (error) {
      if (isDenied(error)) throw error
      if (!isAbort(error)) tree.fail(explain(error))
    }
  })
  await Promise.all([
    showGateways(),
    contain(grants, grantsCard(grants, medium, signal)),
    contain(health, healthPanel(health, medium, signal)),
    versionsPoller.start().then(detailsPoller.start), // listing the versions opens an idle medium, which then has figures
  ])
}
