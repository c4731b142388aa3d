// Small parts that many pages show.
import { h } from './dom.js'
import { ago, dateTime } from './format.js'
import { showError } from './toast.js'

/** @typedef {import('./dom.js').Child} Child */
/** @typedef {'' | 'ok' | 'warn' | 'bad' | 'soft' | 'accent'} Tone */

/**
 * A button whose action may fail.
 * @param {string} label
 * @param {() => unknown} action
 * @param {string} [classes] "main", "danger", "link"
 * @returns {HTMLButtonElement}
 */
export function button(label, action, classes) {
  return h('button', { type: 'button', class: classes, onclick: () => attempt(action) }, label)
}

/**
 * Runs an action, and shows its error.
 * @param {() => unknown} action
 * @returns {Promise<void>}
 */
export async function attempt(action) {
  try {
    await action()
  } catch (error) {
    showError(error)
  }
}

/**
 * @param {Child} title
 * @param {...Child} controls
 * @returns {HTMLElement}
 */
export function pageHead(title, ...controls) {
  return h('header', { class: 'head' }, h('h1', { class: 'grow' }, title), h('div', { class: 'row' }, ...controls))
}

/**
 * @param {Child} title
 * @param {...Child} controls
 * @returns {HTMLElement}
 */
export function cardHead(title, ...controls) {
  return h('header', { class: 'head' }, h('h2', { class: 'grow' }, title), h('div', { class: 'row' }, ...controls))
}

/**
 * @param {...Child} children
 * @returns {HTMLElement}
 */
export function card(...children) {
  return h('section', { class: 'card' }, ...children)
}

/**
 * @param {string} text
 * @param {Tone} [tone]
 * @returns {HTMLElement}
 */
export function pill(text, tone = 'soft') {
  return h('span', { class: `pill ${tone}` }, text)
}

/**
 * A list of labelled values. Those that are empty are left out.
 * @param {Array<[string, Child] | false>} pairs
 * @returns {HTMLElement}
 */
export function facts(pairs) {
  const shown = pairs.filter(pair => !!pair).filter(([, value]) => value || value === 0)
  return h('dl', { class: 'facts' }, shown.map(([label, value]) => [h('dt', {}, label), h('dd', {}, value)]))
}

/**
 * A horizontal bar of parts.
 * @param {...[number, Tone]} parts each a fraction of the whole
 * @returns {HTMLElement}
 */
export function bar(...parts) {
  const width = (/** @type {number} */ fraction) => `${100 * Math.min(1, Math.max(0, fraction || 0))}%`
  return h('div', { class: 'bar' }, parts.map(([fraction, tone]) => h('i', { class: tone, style: { width: width(fraction) } })))
}

/**
 * A time, relative to now. refreshTimes keeps it current.
 * @param {string | undefined} time RFC 3339
 * @returns {HTMLElement | undefined}
 */
export function when(time) {
  return time ? h('time', { datetime: time, title: dateTime(time), class: 'relative' }, ago(time)) : undefined
}

/** Rewrites all times that `when` made. */
export function refreshTimes() {
  for (const time of document.querySelectorAll('time.relative')) time.textContent = ago(time.getAttribute('datetime') ?? '')
}

/**
 * A line to copy into a terminal.
 * @param {string} text
 * @returns {HTMLElement}
 */
export function command(text) {
  const code = h('code', {}, text)
  const copy = button('Copy', async () => {
    getSelection()?.selectAllChildren(code)
    // Without HTTPS there is no clipboard, and a browser may refuse it: the selection remains.
    const copied = await navigator.clipboard?.writeText(text).then(() => true, () => false)
    copy.textContent = copied ? 'Copied' : 'Selected'
    setTimeout(() => { copy.textContent = 'Copy' }, 1500)
  }, 'link')
  return h('div', { class: 'cmd' }, code, copy)
}

/**
 * @param {string} label the name for screen readers
 * @param {Array<[string, string]>} options values and their texts
 * @param {string} value
 * @param {(value: string) => void} [changed]
 * @returns {HTMLSelectElement}
 */
export function select(label, options, value, changed) {
  const element = h('select', { 'aria-label': label, onchange: () => changed?.(element.value) },
    options.map(([option, text]) => h('option', { value: option, selected: option === value }, text)))
  return element
}
