// Draws which parts of a volume hold data, or have changed since a version.
import { stream } from '../../lib/api.js'
import { fill, h, svg, update } from '../../lib/dom.js'
import { bytes } from '../../lib/format.js'
import { explain, isAbort } from '../../lib/toast.js'
import { versionLabel } from '../../lib/versions.js'
import { button, card, cardHead, select } from '../../lib/widgets.js'

/** @typedef {import('../../lib/types.js').Medium} Medium */
/** @typedef {import('../../lib/types.js').Version} Version */

const cells = 256

/**
 * @param {Medium} volume
 * @param {string} from a version, or "" for all data
 * @param {AbortSignal} signal
 * @returns {Promise<number[]>} the bytes in each cell
 */
async function measure({ name, sizeBytes }, from, signal) {
  const cellBytes = Number(sizeBytes) / cells
  const amounts = new Array(cells).fill(0)
  await stream('VersionService/Diff', { name, from }, ({ extents = [] }) => {
    for (const { offset = 0, length, zero } of extents) {
      if (zero && !from) continue
      const start = Number(offset)
      const end = start + Number(length)
      for (let cell = Math.floor(start / cellBytes); cell < cells && cell * cellBytes < end; cell++) {
        amounts[cell] += Math.min(end, (cell + 1) * cellBytes) - Math.max(start, cell * cellBytes)
      }
    }
  }, signal)
  return amounts
}

/**
 * Walking the map of a large volume is work, so it is drawn once, and again on request.
 * @param {AbortSignal} signal
 * @returns {{element: HTMLElement, setVolume: (volume: Medium) => void, setVersions: (versions: Version[]) => void}}
 */
export function allocationMap(signal) {
  const strip = svg('svg', { class: 'strip', viewBox: `0 0 ${cells} 1`, preserveAspectRatio: 'none', role: 'img', 'aria-label': 'Which parts hold data' })
  const summary = h('span', {}, 'Loading…')
  const size = h('span')
  const since = select('Compare with', [], '', () => draw())
  let drawing = new AbortController()
  /** @type {Medium} */
  let volume

  const draw = async () => {
    if (!volume) return
    drawing.abort()
    drawing = new AbortController()
    const from = since.value
    try {
      const amounts = await measure(volume, from, AbortSignal.any([signal, drawing.signal]))
      const cellBytes = Number(volume.sizeBytes) / cells
      fill(strip, amounts.map((amount, x) => amount > 0 && svg('rect', { x, width: 1, height: 1, opacity: 0.3 + 0.7 * amount / cellBytes })))
      summary.textContent = `${bytes(amounts.reduce((a, b) => a + b))} ${from ? `changed since ${from}` : 'hold data'}`
      size.textContent = bytes(volume.sizeBytes)
    } catch (error) {
      if (!isAbort(error)) summary.textContent = explain(error)
    }
  }
  return {
    element: card(cardHead('Allocation', since, button('Refresh', draw)), strip, h('div', { class: 'scale' }, h('span', {}, '0'), summary, size)),
    setVolume(current) {
      const resized = volume?.sizeBytes !== current.sizeBytes
      volume = current
      if (resized) draw()
    },
    setVersions(versions) {
      const from = since.value
      const labels = versions.map(versionLabel)
      update(since, h('option', { value: '' }, 'All data'), labels.map(label => h('option', { value: label }, `Changed since ${label}`)))
      since.value = labels.includes(from) ? from : ''
      if (since.value !== from) draw()
    },
  }
}
