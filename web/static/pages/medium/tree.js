// The tree of a medium's current state, versions and clones.
import { h } from '../../lib/dom.js'
import { bytes, dateTime, plural } from '../../lib/format.js'
import { filesLink, keysLink, mediumLink } from '../../lib/links.js'
import { menuOf } from '../../lib/menu.js'
import { may } from '../../lib/permissions.js'
import { Table } from '../../lib/table.js'
import { versionLabel } from '../../lib/versions.js'
import { button, card, cardHead, pill, when } from '../../lib/widgets.js'
import { parentLink } from './details.js'
import { foldDense } from './fold.js'
import { drawRow, layOut } from './graph.js'
import * as actions from './version-actions.js'

/** @typedef {import('../../lib/types.js').Medium} Medium */
/** @typedef {import('../../lib/types.js').Version} Version */
/** @typedef {{name: string, parent: string, version: string, trashed?: boolean}} Clone */
/** @typedef {{versions: Array<Version & {folded?: number}>, currentParent: string | undefined}} History */

/**
 * @typedef {object} TreeNode
 * @property {string} id
 * @property {'current' | 'version' | 'clone' | 'origin' | 'fold'} type
 * @property {string} [parent]
 * @property {Version} [version]
 * @property {Clone} [clone]
 * @property {number} [folded] how many versions a fold stands for
 */

/** @typedef {TreeNode & {graph: import('./graph.js').GraphRow, lanes: number}} TreeRow */

/**
 * @param {Medium} medium
 * @param {History} history
 * @param {Clone[]} descendants
 * @returns {TreeNode[]} children before their parents
 */
function treeNodes(medium, { versions, currentParent = 'origin' }, descendants) {
  /** @type {Map<string, Clone[]>} by the ID of the parent's node */
  const clones = new Map()
  for (const clone of descendants.filter(clone => !clone.trashed)) {
    const [source] = clone.parent.split('@')
    const parent = source === medium.name ? clone.version : 'clone ' + source
    clones.set(parent, [...clones.get(parent) ?? [], clone])
  }
  /** @type {(parent: string) => TreeNode[]} */
  const clonesOf = parent => (clones.get(parent) ?? []).flatMap(clone => {
    const id = 'clone ' + clone.name
    return [...clonesOf(id), { id, type: 'clone', parent, clone }]
  })
  /** @type {TreeNode[]} */
  const nodes = [{ id: 'current', type: 'current', parent: currentParent }]
  for (const version of versions) {
    const { number: id, parent = 'origin', folded } = version
    nodes.push(...clonesOf(id), folded ? { id, type: 'fold', parent, folded } : { id, type: 'version', parent, version })
  }
  // The clones of a version that is deleted or hidden have nothing to hang from.
  const listed = new Set(versions.map(version => version.number))
  for (const parent of clones.keys()) if (!parent.startsWith('clone ') && !listed.has(parent)) nodes.push(...clonesOf(parent))
  if (medium.parent) nodes.push({ id: 'origin', type: 'origin' })
  return nodes
}

/**
 * @param {Medium} medium
 * @param {TreeNode} node
 * @param {() => void} unfold
 * @returns {import('../../lib/dom.js').Child}
 */
function nameCell(medium, { type, version, clone, folded }, unfold) {
  if (folded) return [h('span', { class: 'soft' }, `${folded.toLocaleString('en')} more by the schedule `), button('Show all', unfold, 'link')]
  if (clone) return [h('a', { href: mediumLink(clone.name) }, clone.name), ' ', pill('clone')]
  if (type === 'origin') return ['Cloned from ', parentLink(medium)]
  if (!version) return h('b', {}, 'Current state')
  return [
    h('span', { class: 'soft' }, `@${version.number} `),
    version.name && h('b', {}, version.name),
    version.last && [' ', pill('last', 'accent')],
    version.release && [' ', pill('release', 'ok')],
    version.protected && [' ', pill(version.lockedUntil ? 'locked' : 'protected', 'warn')],
    version.lockedUntil && h('span', { class: 'soft' }, ` until ${dateTime(version.lockedUntil)}`),
    h('div', { class: 'soft narrow' }, when(version.time)),
    version.memo && h('div', { class: 'soft' }, version.memo),
  ]
}

/**
 * @param {Medium} medium
 * @param {Version} version
 * @param {import('./page.js').Edit} edit
 */
function actionsCell(medium, version, edit) {
  const { name, kind } = medium
  const fullName = `${name}@${versionLabel(version)}`
  const act = (/** @type {actions.VersionAction} */ action) => () => edit(() => action({ medium: name, fullName, version }))
  return [
    kind === 'fs' && h('a', { class: 'minor', href: filesLink(fullName) }, 'Files'),
    kind === 'db' && h('a', { class: 'minor', href: keysLink(fullName) }, 'Keys'),
    may(medium, 'RestoreVersion') && button('Restore…', act(actions.restore), 'link'),
    menuOf(fullName, [
      kind === 'fs' && { label: 'Browse files', run: () => { location.hash = filesLink(fullName) } },
      kind === 'fs' && { label: 'Changes since', run: () => { location.hash = `${filesLink(name)}?since=${version.number}` } },
      kind === 'db' && { label: 'Browse keys', run: () => { location.hash = keysLink(fullName) } },
      may(medium, 'CloneVersion') && { label: 'Clone…', run: act(actions.clone) },
      may(medium, 'UpdateVersion') && { label: 'Edit…', run: act(actions.describe) },
      may(medium, 'ReleaseVersion') && !version.release && { label: 'Make it the release', run: act(actions.release) },
      may(medium, 'UpdateVersion') && !version.lockedUntil && { label: version.protected ? 'Unprotect' : 'Protect', run: act(actions.toggleProtection) },
      may(medium, 'DeleteVersion') && !version.protected && { label: 'Delete…', run: act(actions.remove), danger: true },
    ]),
  ]
}

/**
 * @param {Medium} medium
 * @param {import('./page.js').Edit} edit
 * @returns {{element: HTMLElement, show: (history: History, descendants: Clone[]) => void, fail: (reason: string) => void}}
 */
export function versionTree(medium, edit) {
  let folding = true
  let redraw = () => {}
  const unfold = () => {
    folding = false
    redraw()
  }
  const table = new Table(/** @type {import('../../lib/table.js').TableOptions<TreeRow>} */ ({
    key: row => row.id,
    empty: 'No versions yet. A snapshot or a schedule creates them.',
    columns: [
      { title: '', class: 'graph', cell: row => drawRow(row.graph, row.lanes, row.type) },
      { title: 'Version', class: 'name', cell: row => nameCell(medium, row, unfold) },
      { title: 'Data', class: 'number minor', cell: ({ version }) => version && bytes(version.usedBytes) },
      { title: 'Taken', class: 'minor', cell: ({ version }) => when(version?.time) },
      { title: 'Actions', class: 'actions', cell: ({ version }) => version && actionsCell(medium, version, edit) },
    ],
  }))
  const amount = h('span', { class: 'soft' })
  const problem = h('p', { class: 'error' })
  return {
    element: card(cardHead('Versions and clones', amount), problem, table.element),
    show(history, descendants) {
      const inUse = (/** @type {Version} */ version) => version.number === history.currentParent || !!version.children
      redraw = () => {
        const nodes = treeNodes(medium, { ...history, versions: folding ? foldDense(history.versions, inUse) : history.versions }, descendants)
        const { rows, lanes } = layOut(nodes)
        table.setRows(nodes.length === 1 ? [] : nodes.map((node, i) => ({ ...node, graph: rows[i], lanes })))
      }
      redraw()
      amount.textContent = history.versions.length > 0 ? plural(history.versions.length, 'version') : ''
      problem.textContent = ''
    },
    fail(reason) {
      problem.textContent = reason
    },
  }
}
