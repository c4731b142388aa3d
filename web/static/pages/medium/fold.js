// Folds long runs of scheduled versions, by the rule of "atoll versions".

/** @typedef {import('../../lib/types.js').Version} Version */

const shortestRun = 30
const longestGapMilliseconds = 20 * 60_000

/**
 * Replaces the inner versions of each dense run with one entry, which has the number of the newest of them.
 * @param {Version[]} versions newest first
 * @param {(version: Version) => boolean} inUse whether a clone or the current state grows from a version
 * @returns {Array<Version & {folded?: number}>} folded says how many versions an entry stands for
 */
export function foldDense(versions, inUse) {
  /** @type {Map<string | undefined, number>} */
  const children = new Map()
  for (const { parent } of versions) children.set(parent, (children.get(parent) ?? 0) + 1)
  const plain = (/** @type {Version} */ version) => !!version.properties?.schedule && !version.name && !version.last && !version.release &&
    !(version.protected && !version.lockedUntil) && !inUse(version) && (children.get(version.number) ?? 0) <= 1
  /** @type {(newer: Version, older: Version) => boolean} */
  const continues = (newer, older) => plain(newer) && plain(older) && newer.parent === older.number &&
    !newer.lockedUntil === !older.lockedUntil && Date.parse(newer.time) - Date.parse(older.time) <= longestGapMilliseconds

  /** @type {Version[][]} */
  const runs = []
  versions.forEach((version, i) => i > 0 && continues(versions[i - 1], version) ? runs[runs.length - 1].push(version) : runs.push([version]))
  return runs.flatMap(run => {
    const oldest = run[run.length - 1]
    return run.length < shortestRun ? run : [run[0], { ...run[1], parent: oldest.number, folded: run.length - 2 }, oldest]
  })
}
