// The question that the server wants answered before a call destroys something.
import { ask } from './dialog.js'
import { h } from './dom.js'

/**
 * @param {string} loss what the call would do, such as "permanently delete 3 copies"
 * @param {string[]} items what would go
 * @returns {Promise<boolean>} whether the user has confirmed it
 */
export function confirmLoss(loss, items) {
  return ask({
    title: 'Are you sure?',
    note: `This would ${loss}.`,
    body: items.length > 0 && h('ul', { class: 'names notes' }, items.map(item => h('li', {}, item))),
    button: 'Confirm',
    danger: true,
    run: () => {},
  })
}
