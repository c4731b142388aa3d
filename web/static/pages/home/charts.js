// The cluster's load and capacity over time.
import { call } from '../../lib/api.js'
import { Chart } from '../../lib/chart.js'
import { add, h } from '../../lib/dom.js'
import { bytes, count, seconds } from '../../lib/format.js'
import { poll } from '../../lib/poll.js'
import { cardHead, select } from '../../lib/widgets.js'

/** @typedef {{count?: string, seconds?: number}} Operations */
/** @typedef {'reads' | 'writes' | 'flushes' | 'files' | 'commands'} OperationKind */
/** @typedef {'readBytes' | 'writtenBytes' | 'rawUsedBytes' | 'rawReclaimableBytes'} Amount */
/** @typedef {{time: string, seconds: number} & Partial<Record<OperationKind, Operations> & Record<Amount, string>>} Point */
/** @typedef {import('../../lib/chart.js').Series} Series */

/** @type {Array<[string, string]>} */
const ranges = [['600s', 'Last 10 minutes'], ['3600s', 'Last hour'], ['21600s', 'Last 6 hours'], ['86400s', 'Last 24 hours']]

/** @type {Array<[OperationKind, string]>} */
const operationKinds = [['reads', 'Volume reads'], ['writes', 'Volume writes'], ['flushes', 'Flushes'], ['files', 'Files'], ['commands', 'Redis']]

/**
 * @param {number} time in seconds
 * @returns {string}
 */
function latency(time) {
  const [factor, unit] = time >= 1 ? [1, 's'] : time >= 1e-3 ? [1e3, 'ms'] : [1e6, 'µs']
  return `${Number((time * factor).toPrecision(3))} ${unit}`
}

/**
 * @param {Point[]} points
 * @param {Array<[Amount, string]>} amounts the fields to plot, with their labels
 * @param {boolean} perSecond
 * @returns {Series[]}
 */
function amountSeries(points, amounts, perSecond) {
  return amounts.map(([amount, label], i) => ({
    label, colour: i + 1, values: points.map(point => Number(point[amount] ?? 0) / (perSecond ? point.seconds : 1)),
  }))
}

/**
 * Returns a series for each kind of operation that occurs, or else for reads and writes.
 * @param {Point[]} points
 * @param {(operations: Operations, point: Point) => number | undefined} value
 * @returns {Series[]}
 */
function operationSeries(points, value) {
  const all = operationKinds.map(([kind, label], i) => ({ label, colour: i + 1, values: points.map(point => value(point[kind] ?? {}, point)) }))
  const occurring = all.filter(series => series.values.some(Boolean))
  return occurring.length > 0 ? occurring : all.slice(0, 2)
}

/**
 * @param {HTMLElement} element
 * @param {URLSearchParams} params
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export async function historyCharts(element, params, signal) {
  const throughput = new Chart({ title: 'Throughput', format: value => `${bytes(value)}/s`, minTop: 4096, binary: true })
  const operations = new Chart({ title: 'Operations', format: value => `${count(value)}/s`, minTop: 4 })
  const latencies = new Chart({ title: 'Mean latency', format: latency, minTop: 40e-6 })
  const space = new Chart({ title: 'Raw space in use', format: bytes, minTop: 4 << 20, binary: true })

  let chosen = ranges.some(([value]) => value === params.get('range'))
  let refresh = async () => {}
  const range = select('Period', ranges, chosen ? String(params.get('range')) : '3600s', value => {
    history.replaceState(null, '', `#?range=${value}`)
    element.closest('.page')?.setAttribute('data-address', location.hash)
    chosen = true
    refresh()
  })
  add(element, cardHead('History', range), h('div', { class: 'charts' }, [throughput, operations, latencies, space].map(chart => chart.element)))

  const load = async () => {
    const answer = await call('InsightService/GetHistory', { range: range.value }, signal)
    /** @type {Point[]} */
    const points = answer.points ?? []
    const frame = { from: Date.parse(answer.from), to: Date.parse(answer.to), step: 1000 * seconds(answer.step), times: points.map(point => Date.parse(point.time)) }
    const [shortest] = ranges[0]
    if (!chosen && frame.times.every(time => time > frame.to - 1000 * seconds(shortest))) { // The cluster is younger than the shortest range.
      range.value = shortest
      frame.from = frame.to - 1000 * seconds(shortest)
    }
    chosen = true
    throughput.show({ ...frame, series: amountSeries(points, [['readBytes', 'Read'], ['writtenBytes', 'Written']], true) })
    operations.show({ ...frame, series: operationSeries(points, (done, point) => Number(done.count ?? 0) / point.seconds) })
    latencies.show({ ...frame, series: operationSeries(points, done => done.count ? (done.seconds ?? 0) / Number(done.count) : undefined) })
    space.show({ ...frame, series: amountSeries(points, [['rawUsedBytes', 'Used, with versions'], ['rawReclaimableBytes', 'Reclaimable']], false) })
  }
  refresh = await poll(5, signal, load)
}
