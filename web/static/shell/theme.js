// Dark and light. The colours are in styles/base.css.
import { select } from '../lib/widgets.js'

const storageKey = 'atoll-theme'

/** Applies the theme that the user chose. Without a choice, the system decides. */
export function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem(storageKey) ?? 'system'
}

/** @returns {HTMLElement} */
export function themePicker() {
  /** @type {Array<[string, string]>} */
  const themes = [['system', 'System theme'], ['light', 'Light'], ['dark', 'Dark']]
  return select('Theme', themes, localStorage.getItem(storageKey) ?? 'system', theme => {
    localStorage.setItem(storageKey, theme)
    applyTheme()
  })
}
