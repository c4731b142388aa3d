// Shows the lines in which two states of a text file differ.
import { chunksOf, request, UserError } from '../../lib/api.js'
import { ask } from '../../lib/dialog.js'
import { h } from '../../lib/dom.js'
import { bytes } from '../../lib/format.js'
import { fileURL } from './gateway.js'
import { showPath } from './paths.js'

/** @typedef {{mark: ' ' | '-' | '+', text: string}} Line */

const maxBytes = 256 * 1024
const maxComparisons = 4_000_000 // Beyond this many line comparisons, all lines between the first and last change count as changed.
const maxShownLines = 5000
const contextLines = 3

/**
 * @param {string} url
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>}
 */
async function readLines(url, signal) {
  const decoder = new TextDecoder()
  let text = ''
  let size = 0
  for await (const chunk of chunksOf(await request('GET', url, { signal }))) {
    size += chunk.length
    if (size > maxBytes || chunk.includes(0)) throw new UserError(`Only text files of up to ${bytes(maxBytes)} can be compared.`)
    text += decoder.decode(chunk, { stream: true })
  }
  return text ? text.replace(/\n$/, '').split('\n') : []
}

/**
 * Keeps a longest common subsequence, and marks the other lines as removed or added.
 * @param {string[]} before
 * @param {string[]} after
 * @returns {Line[]}
 */
export function diffLines(before, after) {
  const shorter = Math.min(before.length, after.length)
  let head = 0
  while (head < shorter && before[head] === after[head]) head++
  let tail = 0
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail++
  const removed = before.slice(head, before.length - tail)
  const added = after.slice(head, after.length - tail)

  // common[i][j] is the length of the longest common subsequence of removed[i:] and added[j:].
  const affordable = removed.length * added.length <= maxComparisons
  const common = affordable ? Array.from({ length: removed.length + 1 }, () => new Uint16Array(added.length + 1)) : []
  for (let i = common.length - 2; i >= 0; i--) {
    for (let j = added.length - 1; j >= 0; j--) {
      common[i][j] = removed[i] === added[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1])
    }
  }

  /** @type {(text: string) => Line} */
  const unchanged = text => ({ mark: ' ', text })
  const lines = before.slice(0, head).map(unchanged)
  for (let i = 0, j = 0; i < removed.length || j < added.length;) {
    const bothLeft = i < removed.length && j < added.length
    if (affordable && bothLeft && removed[i] === added[j]) {
      lines.push(unchanged(removed[i++]))
      j++
    } else if (bothLeft ? !affordable || common[i + 1][j] >= common[i][j + 1] : i < removed.length) {
      lines.push({ mark: '-', text: removed[i++] })
    } else {
      lines.push({ mark: '+', text: added[j++] })
    }
  }
  return lines.concat(before.slice(before.length - tail).map(unchanged))
}

/**
 * @param {string} from NAME@VERSION
 * @param {string} to NAME or NAME@VERSION
 * @param {string} path
 * @param {AbortSignal} signal
 */
export async function compareFile(from, to, path, signal) {
  const [before, after] = await Promise.all([from, to].map(name => readLines(fileURL(name, path), signal)))
  const lines = diffLines(before, after)
  const nearChange = lines.map((_, i) => lines.slice(Math.max(0, i - contextLines), i + contextLines + 1).some(line => line.mark !== ' '))
  const shown = lines.flatMap((line, i) => nearChange[i] ? [line] : nearChange[i - 1] ? [{ mark: ' ', text: '⋯' }] : [])
  const tone = (/** @type {string} */ mark) => mark === '-' ? 'bad' : mark === '+' && 'ok'
  await ask({
    title: showPath(path),
    note: shown.length === 0 ? 'No line differs.' : `From ${from} to ${to}${shown.length > maxShownLines ? `, the first ${maxShownLines} lines` : ''}.`,
    body: shown.length > 0 && h('pre', { class: 'diff', tabindex: 0 },
      shown.slice(0, maxShownLines).map(({ mark, text }) => h('div', { class: tone(mark) }, `${mark} ${text}`))),
  })
}
