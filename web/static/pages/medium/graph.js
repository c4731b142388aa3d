// Lays a tree out beside a list, as tools for version control draw branches: each row has a dot in
// one of a few vertical lanes, and a line leads from it down to its parent's.
import { svg } from '../../lib/dom.js'

/**
 * @typedef {object} GraphRow
 * @property {number} lane the lane of the row's dot
 * @property {boolean} hasChildren a line arrives at the dot from above
 * @property {number | undefined} parentLane where the line to the parent leaves the row
 * @property {number[]} passing the lanes whose lines pass the row
 */

/**
 * @param {Array<{id: string, parent?: string}>} nodes children before their parents
 * @returns {{rows: GraphRow[], lanes: number}}
 */
export function layOut(nodes) {
  const ids = new Set(nodes.map(node => node.id))
  /** @type {Array<string | undefined>} the node that each lane leads to */
  const targets = []
  const rows = nodes.map(({ id, parent }) => {
    const hasChildren = targets.includes(id)
    let lane = targets.indexOf(hasChildren ? id : undefined)
    if (lane < 0) lane = targets.length
    targets[lane] = undefined
    const passing = targets.flatMap((target, i) => target === undefined ? [] : [i])
    if (parent === undefined || !ids.has(parent)) return { lane, hasChildren, passing, parentLane: undefined }
    if (!targets.includes(parent)) targets[lane] = parent
    return { lane, hasChildren, passing, parentLane: targets.indexOf(parent) }
  })
  return { rows, lanes: targets.length }
}

const maxWidth = 96
const maxLaneWidth = 16

/**
 * @param {GraphRow} row
 * @param {number} lanes the number of lanes in the whole graph
 * @param {string} dotClass
 * @returns {SVGElement[]} a spacer that gives the cell its width, and the drawing that fills it
 */
export function drawRow({ lane, hasChildren, parentLane, passing }, lanes, dotClass) {
  const laneWidth = Math.min(maxLaneWidth, maxWidth / lanes)
  const x = (/** @type {number} */ i) => 8 + i * laneWidth
  const width = x(lanes - 1) + 8
  /** @type {(from: number, y1: string, to: number, y2: string) => SVGElement} */
  const line = (from, y1, to, y2) => svg('line', { x1: x(from), y1, x2: x(to), y2 })
  return [
    svg('svg', { width, height: 1, 'aria-hidden': 'true' }),
    svg('svg', { class: 'lanes', width, 'aria-hidden': 'true' },
      passing.map(i => line(i, '0', i, '100%')),
      hasChildren && line(lane, '0', lane, '50%'),
      parentLane !== undefined && line(lane, '50%', parentLane, '100%'),
      svg('circle', { class: dotClass, cx: x(lane), cy: '50%', r: 4.5 })),
  ]
}
