// A list of expiry or CORS rules, with the dialogs that add, edit and remove one.
import { ask } from '../../lib/dialog.js'
import { h, update } from '../../lib/dom.js'
import { menu } from '../../lib/menu.js'
import { Table } from '../../lib/table.js'
import { button, cardHead } from '../../lib/widgets.js'
import { editText, partNames, save } from './documents.js'
import { element, parseRules, serialize } from './xml.js'

/** @typedef {import('./documents.js').BucketDocument} BucketDocument */
/** @typedef {import('./xml.js').XMLElement} XMLElement */

/**
 * A field of a rule's form. Its write is called only if the user has changed its value.
 * @typedef {import('../../lib/dialog.js').Field & {write: (value: string) => void}} RuleField
 */

/**
 * @typedef {object} RuleKind
 * @property {string} title
 * @property {string} noun
 * @property {string} root the name of the document's outermost element
 * @property {string} empty
 * @property {string} note shown in the form
 * @property {() => XMLElement} blank returns a new rule
 * @property {(rule: XMLElement) => import('../../lib/dom.js').Child} describe
 * @property {(rule: XMLElement) => Array<RuleField | false>} fields
 * @property {(rule: XMLElement) => void} check throws if the form lacks something, in the form's own words
 */

/**
 * @param {RuleKind} kind
 * @param {XMLElement[]} rules
 * @param {string} [indent]
 */
const documentOf = (kind, rules, indent) => rules.length > 0 ? serialize(element(kind.root, rules), indent) : ''

/**
 * @param {RuleKind} kind
 * @param {BucketDocument} shown
 * @param {number} [index] without it, the rule is new
 */
function editRule(kind, shown, index) {
  const draft = () => { // Each try begins with what the server has sent.
    const rules = parseRules(shown.text)
    if (index === undefined) rules.push(kind.blank())
    const rule = rules[index ?? rules.length - 1]
    return { rules, rule, fields: kind.fields(rule).filter(field => !!field) }
  }
  return ask({
    title: index === undefined ? `New ${kind.noun}` : `Edit the ${kind.noun}`,
    note: kind.note,
    fields: draft().fields,
    run: values => {
      const { rules, rule, fields } = draft()
      for (const { name, value = '', type, write } of fields) {
        const entered = (values[name] ?? '').replaceAll('\r\n', '\n')
        if (entered !== (type === 'textarea' ? value : value.replace(/[\r\n]/g, ''))) write(entered) // An input drops line breaks.
      }
      kind.check(rule)
      return save(shown, documentOf(kind, rules))
    },
  })
}

/**
 * @param {RuleKind} kind
 * @param {BucketDocument} shown
 * @param {number} index
 */
function removeRule(kind, shown, index) {
  const rules = parseRules(shown.text)
  return ask({
    title: `Remove this ${kind.noun}?`,
    body: h('div', { class: 'rule' }, kind.describe(rules[index])),
    button: 'Remove',
    danger: true,
    run: () => save(shown, documentOf(kind, rules.filter((_, i) => i !== index))),
  })
}

/**
 * @param {RuleKind} kind
 * @param {boolean} editable
 * @param {() => Promise<void>} refresh
 * @returns {{element: HTMLElement, show: (document: BucketDocument) => void}}
 */
export function ruleList(kind, editable, refresh) {
  /** @type {BucketDocument} */
  let shown
  const table = new Table(/** @type {import('../../lib/table.js').TableOptions<{index: number, rule: XMLElement}>} */ ({
    key: ({ index }) => String(index),
    empty: kind.empty,
    columns: [
      { title: 'Rule', class: 'name', cell: ({ rule }) => kind.describe(rule) },
      editable && {
        title: 'Actions', class: 'actions',
        cell: ({ index }) => menu(`${kind.noun} ${index + 1}`, () => {
          const document = shown // The list may be refreshed while the menu is open.
          return [
            { label: 'Edit…', run: () => editRule(kind, document, index).then(refresh) },
            { label: 'Remove…', run: () => removeRule(kind, document, index).then(refresh), danger: true },
          ]
        }),
      },
    ],
  }))
  const head = h('div')
  return {
    element: h('section', { class: 'card rules' }, head, table.element),
    show(document) {
      shown = document
      update(head, cardHead(kind.title, editable && [
        button(`New ${kind.noun}…`, () => editRule(kind, shown).then(refresh)),
        menu(partNames[shown.part], () => [
          { label: 'Edit as text…', run: () => editText(shown, documentOf(kind, parseRules(shown.text), '')).then(refresh) },
        ]),
      ]))
      table.setRows(parseRules(shown.text).map((rule, index) => ({ index, rule })))
    },
  }
}
