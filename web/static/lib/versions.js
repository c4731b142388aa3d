// Lists and names the versions of a medium.
import { call } from './api.js'

/** @typedef {import('./types.js').Version} Version */

/**
 * @param {string} name the name of a medium
 * @param {AbortSignal} signal
 * @returns {Promise<{versions: Version[], currentParent: string | undefined}>} the versions that
 *   users see, newest first. Each parent is one of them, or undefined.
 */
export async function listVersions(name, signal) {
  const response = await call('VersionService/ListVersions', { name, all: true }, signal)
  /** @type {Version[]} */
  const all = response.versions ?? []
  const hidden = new Map(all.filter(version => version.deleting || version.internal).map(version => [version.number, version]))
  const visibleAncestor = (/** @type {string | undefined} */ number) => {
    while (number && hidden.has(number)) number = hidden.get(number)?.parent
    return number
  }
  const versions = all.filter(version => !hidden.has(version.number))
    .map(version => ({ ...version, parent: visibleAncestor(version.parent) }))
    .sort((a, b) => Number(b.number) - Number(a.number))
  return { versions, currentParent: visibleAncestor(response.curParent) }
}

/**
 * @param {Version} version
 * @returns {string} what follows the "@" in its name
 */
export function versionLabel(version) {
  return version.name || version.number
}

/**
 * @param {Version[]} versions
 * @param {string} label a name, a number, "last" or "release"
 * @returns {Version | undefined}
 */
export function findVersion(versions, label) {
  return versions.find(version => version.name === label || version.number === label ||
    (label === 'last' && version.last) || (label === 'release' && version.release))
}
