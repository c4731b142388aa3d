// A button that opens a menu of actions.
import { h, refocus } from './dom.js'
import { attempt } from './widgets.js'

/** @typedef {{label: string, run: () => unknown, danger?: boolean}} MenuItem */

/**
 * @param {string} subject what the actions are about, for screen readers
 * @param {() => Array<MenuItem | false | undefined>} items called when the menu opens
 * @returns {HTMLButtonElement}
 */
export function menu(subject, items) {
  const opener = h('button', {
    type: 'button', class: 'icon', 'aria-haspopup': 'menu', 'aria-label': `Actions for ${subject}`,
    onclick: () => open(opener, items().filter(item => !!item)),
  }, '⋯')
  return opener
}

/**
 * Like menu, but there is no button unless there is an item.
 * @param {string} subject
 * @param {Array<MenuItem | false | undefined>} items
 * @returns {HTMLButtonElement | false}
 */
export function menuOf(subject, items) {
  return items.some(Boolean) && menu(subject, () => items)
}

/**
 * @param {HTMLElement} opener
 * @param {MenuItem[]} items
 */
function open(opener, items) {
  const close = () => {
    list.remove()
    refocus(opener)
  }
  const entries = items.map(({ label, run, danger }) => h('button', {
    type: 'button', role: 'menuitem', class: danger && 'danger',
    onclick: () => {
      close()
      attempt(run)
    },
  }, label))
  const onkeydown = (/** @type {KeyboardEvent} */ event) => {
    const current = entries.findIndex(entry => entry === document.activeElement)
    if (event.key === 'ArrowDown') entries[(current + 1) % entries.length].focus()
    else if (event.key === 'ArrowUp') entries.at(current - 1)?.focus()
    else if (event.key === 'Escape' || event.key === 'Tab') close()
    else return
    event.preventDefault()
  }
  const ontoggle = (/** @type {ToggleEvent} */ event) => {
    if (event.newState === 'closed') list.remove()
  }
  const list = h('div', { class: 'menu', role: 'menu', popover: 'auto', onkeydown, ontoggle }, entries)
  document.body.append(list)
  list.showPopover()

  const anchor = opener.getBoundingClientRect()
  const fitsBelow = anchor.bottom + list.offsetHeight <= innerHeight
  list.style.top = `${scrollY + (fitsBelow ? anchor.bottom : Math.max(0, anchor.top - list.offsetHeight))}px`
  list.style.left = `${Math.max(8, anchor.right - list.offsetWidth)}px`
  entries[0]?.focus({ preventScroll: true })
}
