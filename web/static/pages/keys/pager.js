// Pages through an answer that continues at a cursor.
import { h } from '../../lib/dom.js'
import { attempt } from '../../lib/widgets.js'

/**
 * Where a page begins.
 * @typedef {object} Place
 * @property {string} cursor
 * @property {number} offset how many items come before it
 */

export class Pager {
  /** @type {Place[]} where the shown page and those before it begin */
  #places = []
  /** @type {Place | undefined} */
  #following
  #loading = new AbortController()

  #text = h('span')
  #previous = h('button', { type: 'button', onclick: () => this.#places.length > 1 && attempt(() => this.#go(this.#places.slice(0, -1))) }, 'Previous')
  #next = h('button', { type: 'button', onclick: () => attempt(() => this.#following && this.#go([...this.#places, this.#following])) }, 'Next')
  element = h('footer', { class: 'pager', hidden: true }, this.#text, this.#previous, this.#next)

  /**
   * @param {AbortSignal} signal
   * @param {(place: Place, signal: AbortSignal) => Promise<{cursor?: string, count: number, text: string}>} show
   *   loads and draws a page. Its signal is aborted when another page is wanted.
   */
  constructor(signal, show) {
    this.signal = signal
    this.show = show
  }

  /** Shows the first page. */
  start() {
    return this.#go([{ cursor: '', offset: 0 }])
  }

  /** @param {Place[]} places */
  async #go(places) {
    this.#loading.abort()
    this.#loading = new AbortController()
    const place = places[places.length - 1]
    const { cursor, count, text } = await this.show(place, AbortSignal.any([this.signal, this.#loading.signal]))
    this.#places = places
    this.#following = cursor ? { cursor, offset: place.offset + count } : undefined
    this.#text.textContent = text
    this.#previous.ariaDisabled = String(places.length === 1)
    this.#next.ariaDisabled = String(!cursor)
    this.#previous.hidden = this.#next.hidden = places.length === 1 && !cursor
    this.element.hidden = this.#next.hidden && count === 0
  }
}

/**
 * @param {number} offset
 * @param {number} count
 * @returns {string} such as "101–200"
 */
export function span(offset, count) {
  return `${(offset + 1).toLocaleString('en')}–${(offset + count).toLocaleString('en')}`
}
