// A line chart over time. Its lines are an SVG that stretches, and its axes are HTML, so it fits any
// width without being drawn again.
import { fill, h, svg } from './dom.js'

/**
 * @typedef {object} Series
 * @property {string} label
 * @property {number} colour 1 to 5
 * @property {Array<number | undefined>} values one for each time
 */

/**
 * Times are in ms. Lines break where a value is undefined, or two times are more than a step apart.
 * @typedef {{from: number, to: number, step: number, times: number[], series: Series[]}} ChartData
 */

const minute = 60_000
const clock = new Intl.DateTimeFormat(undefined, { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' })
const exactClock = new Intl.DateTimeFormat(undefined, { weekday: 'short', hour: '2-digit', minute: '2-digit', second: '2-digit', hourCycle: 'h23' })

/**
 * Returns round values from 0 to the highest or above.
 * @param {number} highest more than 0
 * @param {boolean} binary whether they are to be round in KiB, MiB and so on
 * @returns {number[]}
 */
export function valueTicks(highest, binary) {
  const base = binary ? 2 : 10
  const power = base ** Math.floor(Math.log(highest / 4) / Math.log(base))
  const step = power * ((binary ? [1, 2] : [1, 2, 5, 10]).find(factor => 4 * factor * power >= highest) ?? base)
  return Array.from({ length: Math.ceil(highest / step - 1e-9) + 1 }, (_, i) => i * step)
}

/**
 * Returns up to six round times of the browser's time zone.
 * @param {number} from
 * @param {number} to
 * @returns {number[]}
 */
function timeTicks(from, to) {
  const step = minute * ([2, 15, 60, 240].find(minutes => (to - from) / (minutes * minute) <= 6) ?? 360)
  const offset = new Date(to).getTimezoneOffset() * minute
  const ticks = []
  for (let time = Math.ceil((from - offset) / step) * step + offset; time <= to; time += step) ticks.push(time)
  return ticks
}

export class Chart {
  /** @type {ChartData} */
  #data = { from: 0, to: 1, step: 1, times: [], series: [] }
  /** @type {number | undefined} the time that the user points at */
  #pointed

  #values = h('div', { class: 'value-axis' })
  #times = h('div', { class: 'time-axis' })
  #lines = svg('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', 'aria-hidden': 'true' })
  #cursor = h('i', { class: 'cursor', hidden: true })
  #notice = h('span', { class: 'notice soft' })
  #moment = h('span', { class: 'moment soft' })
  #legend = h('ul', { class: 'legend' })

  /**
   * @param {object} options
   * @param {string} options.title
   * @param {(value: number) => string} options.format
   * @param {number} options.minTop the top of the axis while all values are small
   * @param {boolean} [options.binary] values are bytes
   */
  constructor(options) {
    this.options = options
    const plot = h('div', {
      class: 'plot', tabindex: 0, role: 'img', 'aria-label': `${options.title} over time; the arrow keys go through its values`,
      onpointermove: (/** @type {PointerEvent} */ event) => {
        const { left, width } = plot.getBoundingClientRect()
        this.#point(this.#data.from + (this.#data.to - this.#data.from) * (event.clientX - left) / width)
      },
      onpointerleave: () => this.#point(undefined),
      onblur: () => this.#point(undefined),
      onkeydown: (/** @type {KeyboardEvent} */ event) => this.#move(event),
    }, this.#lines, this.#cursor, this.#notice)
    this.element = h('section', { class: 'card chart' },
      h('header', { class: 'head' }, h('h2', { class: 'grow' }, options.title), this.#moment),
      h('div', { class: 'axes' }, this.#values, plot, this.#times),
      this.#legend)
  }

  /** @param {ChartData} data */
  show(data) {
    this.#data = data
    const { format, minTop, binary = false } = this.options
    const ticks = valueTicks(Math.max(minTop, ...data.series.flatMap(series => series.values.map(value => value ?? 0))), binary)
    const height = (/** @type {number} */ value) => 100 - 100 * value / ticks[ticks.length - 1]
    fill(this.#values, ticks.map(value => h('span', { style: { top: `${height(value)}%` } }, value ? format(value) : '0')))
    fill(this.#times, timeTicks(data.from, data.to).filter(time => this.#left(time) < 96).map(time =>
      h('span', { style: { left: `${this.#left(time)}%` } }, clock.format(time))))
    fill(this.#lines,
      ticks.map(value => svg('path', { class: 'grid', d: `M0 ${height(value)}H100` })),
      data.series.map(series => this.#draw(series, height)).reverse())
    const blank = data.series.every(series => series.values.every(value => value === undefined))
    this.#notice.textContent = data.times.length === 0 ? 'Collecting the first values…' : blank ? 'No operations in this period' : ''
    this.#point(this.#pointed)
  }

  /** @param {number} time */
  #left(time) {
    return Math.min(100, Math.max(0, 100 * (time - this.#data.from) / (this.#data.to - this.#data.from)))
  }

  /**
   * @param {Series} series
   * @param {(value: number) => number} height
   */
  #draw({ values, colour }, height) {
    const { times, step } = this.#data
    /** @type {Array<Array<[string, string]>>} */
    const runs = []
    values.forEach((value, i) => {
      if (value === undefined) return
      if (values[i - 1] === undefined || times[i] - times[i - 1] > step) runs.push([])
      runs[runs.length - 1].push([this.#left(times[i] + step / 2).toFixed(2), height(value).toFixed(2)])
    })
    const line = (/** @type {Array<[string, string]>} */ run) => 'M' + run.map(point => point.join(' ')).join('L')
    return svg('g', { class: `colour${colour}` },
      svg('path', { class: 'area', d: runs.map(run => `${line(run)}V100H${run[0][0]}Z`).join('') }),
      svg('path', { class: 'line', d: runs.map(line).join('') }),
      svg('path', { class: 'dots', d: runs.filter(run => run.length === 1).map(run => line(run) + 'h0').join('') }))
  }

  /** @returns {number} the index of the time that is nearest to the cursor, or else of the last */
  #index() {
    const { times, step } = this.#data
    const pointed = this.#pointed ?? Infinity
    const next = times.findIndex(time => time + step > pointed)
    if (next < 0) return times.length - 1
    return next > 0 && pointed - times[next - 1] - step < times[next] - pointed ? next - 1 : next
  }

  /** @param {KeyboardEvent} event */
  #move(event) {
    const direction = { ArrowLeft: -1, ArrowRight: 1 }[event.key]
    if (!direction) return
    event.preventDefault()
    this.#point(this.#data.times[this.#index() + direction] ?? this.#data.times[this.#index()])
  }

  /**
   * Shows the values of a time in the legend, or the latest.
   * @param {number | undefined} time
   */
  #point(time) {
    this.#pointed = time
    const { times, step, series } = this.#data
    const i = this.#index()
    this.#cursor.hidden = time === undefined || i < 0
    this.#moment.textContent = this.#cursor.hidden ? '' : exactClock.format(times[i])
    if (i >= 0) this.#cursor.style.left = `${this.#left(times[i] + step / 2)}%`
    fill(this.#legend, series.map(({ label, colour, values }) => {
      const value = values[i]
      return h('li', {}, h('i', { class: `swatch colour${colour}` }), label, ' ', h('b', {}, value === undefined ? '–' : this.options.format(value)))
    }))
  }
}
