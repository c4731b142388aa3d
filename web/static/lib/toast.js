// Tells the user what was done and what failed.
import { UserError } from './api.js'
import { h } from './dom.js'

const maxToasts = 3

/**
 * @param {HTMLElement} message
 * @param {number} seconds how long it stays, unless the user points at it
 */
function show(message, seconds) {
  const stack = document.querySelector('#toasts')
  if (!stack) return
  message.append(h('button', { class: 'icon', 'aria-label': 'Dismiss', onclick: () => message.remove() }, '×'))
  stack.append(message)
  if (stack.children.length > maxToasts) stack.firstElementChild?.remove()
  const expire = () => {
    if (message.matches(':hover, :focus-within')) setTimeout(expire, 1000)
    else message.remove()
  }
  setTimeout(expire, seconds * 1000)
}

/**
 * Confirms an action.
 * @param {string} text
 * @param {string} [command] that does the same in a terminal
 */
export function toast(text, command) {
  show(h('div', { class: 'toast' }, h('div', {}, text, command && h('code', {}, command))), 6)
}

/**
 * @param {unknown} error
 * @returns {boolean} whether it only says that the user left the page or cancelled
 */
export function isAbort(error) {
  return error instanceof DOMException && error.name === 'AbortError'
}

/**
 * Returns an error's text. A bug of the console also goes to the browser's log, where tests look.
 * @param {unknown} error
 * @returns {string}
 */
export function explain(error) {
  if (error instanceof UserError) return error.hint ? `${error.message} (${error.hint})` : error.message
  console.error(error)
  return String(error)
}

/** @param {unknown} error */
export function showError(error) {
  if (!isAbort(error)) show(h('div', { class: 'toast failed', role: 'alert' }, h('div', {}, explain(error))), 12)
}
