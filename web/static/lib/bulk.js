// Does one thing to many rows, after one question.
import { UserError } from './api.js'
import { ask } from './dialog.js'
import { fill, h } from './dom.js'
import { explain } from './toast.js'
import { bar } from './widgets.js'

const maxListed = 8

/**
 * @template Item
 * @typedef {object} BulkAction
 * @property {Item[]} items
 * @property {(item: Item) => string} label
 * @property {(item: Item, values: Record<string, string>) => Promise<unknown>} each
 * @property {(values: Record<string, string>) => Promise<unknown>} [before] runs before each try. If it throws, no item is begun.
 */

/**
 * @param {string[]} lines
 * @returns {HTMLElement} the first few, and how many more there are
 */
export function shortList(lines) {
  return h('ul', { class: 'names' },
    lines.slice(0, maxListed).map(line => h('li', {}, line)),
    lines.length > maxListed && h('li', { class: 'soft' }, `and ${(lines.length - maxListed).toLocaleString('en')} more`))
}

/**
 * Asks, and then works through the items. One failure does not stop the others: the dialog lists
 * what failed, and its button retries only that. Closing the dialog stops after the current item.
 * @template Item
 * @param {Omit<import('./dialog.js').Question, 'run' | 'body'> & BulkAction<Item>} action
 * @returns {Promise<Item[]>} the items that are done
 */
export async function askForEach({ items, label, each, before, ...question }) {
  const body = h('div', {}, items.length > 1 && shortList(items.map(label)))
  /** @type {Set<Item>} */
  const done = new Set()

  const run = async (/** @type {Record<string, string>} */ values) => {
    await before?.(values)
    const failures = []
    for (const item of items.filter(item => !done.has(item))) {
      if (items.length > 1 && !body.isConnected) break // The dialog of a single item can only be hidden.
      if (items.length > 1) fill(body, h('p', {}, label(item)), bar([(done.size + failures.length) / items.length, '']))
      try {
        await each(item, values)
        done.add(item)
      } catch (error) {
        if (items.length === 1) throw error
        failures.push(`${label(item)}: ${explain(error)}`)
      }
    }
    fill(body, failures.length > 0 && shortList(failures))
    if (failures.length > 0) throw new UserError(`${failures.length} of ${items.length} failed.`)
  }
  await ask({ ...question, body, run, stoppable: items.length > 1 })
  return [...done]
}
