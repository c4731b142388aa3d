// A table that sorts, filters and selects. It draws one page of rows, so its speed hardly depends
// on their number.
import { fill, h, keepFocus, update } from './dom.js'
import { plural } from './format.js'
import { button } from './widgets.js'

/** @typedef {import('./dom.js').Child} Child */

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => Child} cell
 * @property {(row: Row) => string | number} [sortBy] makes the column sortable
 * @property {string} [class] "name" takes the spare width, "number" aligns right, "actions" has
 *   buttons and no visible title, and "minor" is hidden on narrow screens
 */

/**
 * @template Row
 * @typedef {object} TableOptions
 * @property {[string, string]} [noun] the words for one row and for several; the footer counts them
 * @property {Array<Column<Row> | false>} columns
 * @property {(row: Row) => string} key identifies a row
 * @property {Child} empty shown while there are no rows
 * @property {(row: Row) => string} [searchText] adds a filter field, which matches this text
 * @property {(row: Row) => string} [label] names a row for screen readers; by default its key
 * @property {string} [sort] the title of the column to sort by at first
 * @property {boolean} [descending]
 * @property {Child} [controls] shown beside the filter field
 * @property {Array<BulkAction<Row>>} [bulkActions]
 * @property {() => void} [turned] called when the user has brought other rows onto the screen
 */

/**
 * @template Row
 * @typedef {object} BulkAction
 * @property {string} label
 * @property {(rows: Row[]) => unknown} run gets the selected rows to which it applies
 * @property {(row: Row) => boolean} [applies] A row to which no action applies cannot be selected.
 * @property {boolean} [danger]
 */

const pageSize = 50
const collator = new Intl.Collator(undefined, { numeric: true })

/** @template Row */
export class Table {
  /** @type {Row[]} sorted */
  #rows = []
  /** @type {Row[]} those that pass the filter */
  #matches = []
  /** @type {Set<string>} keys, always of matches: a bulk action never touches a row that is filtered out */
  #selected = new Set()
  /** @type {Map<string, {json: string, element: HTMLElement}>} the rows on the screen, by key */
  #drawn = new Map()
  #page = 0

  #search = h('input', { type: 'search', placeholder: 'Filter', 'aria-label': 'Filter', oninput: () => this.#turn(() => this.#filter(0)) })
  #selectAll = h('input', { type: 'checkbox', 'aria-label': 'Select all', onchange: () => this.#toggleAll() })
  #bulkBar = h('div', { class: 'bulk' })
  #body = h('tbody')
  #grid = h('table', { hidden: true })
  #notice = h('div', { class: 'empty' }, 'Loading…')
  #footer = h('footer', { class: 'pager' })

  /** @param {TableOptions<Row>} options */
  constructor(options) {
    this.options = options
    this.columns = options.columns.filter(column => !!column)
    this.sortColumn = this.columns.find(column => column.title === options.sort)
    this.descending = options.descending ?? false
    this.headers = this.columns.map(column => this.#header(column))
    const selectAll = options.bulkActions && h('th', { class: 'select' }, this.#selectAll)
    fill(this.#grid, h('thead', {}, h('tr', {}, selectAll, this.headers)), this.#body)
    this.element = h('div', { class: 'table' },
      h('div', { class: 'toolbar' }, options.searchText && this.#search, options.controls, options.bulkActions && this.#bulkBar),
      this.#grid, this.#notice, this.#footer)
  }

  /**
   * Shows these rows. Order, filter, page and selection stay.
   * @param {Row[]} rows
   */
  setRows(rows) {
    this.#rows = this.#sorted(rows)
    this.#filter(this.#page)
  }

  /** @returns {Row[]} the rows that pass the filter, in the order shown */
  get matches() {
    return this.#matches
  }

  /** @returns {Row[]} the rows on the screen */
  get visible() {
    return this.#matches.slice(this.#page * pageSize, (this.#page + 1) * pageSize)
  }

  /** @param {Column<Row>} column */
  #header(column) {
    if (column.class?.includes('actions')) return h('th', { class: column.class, 'aria-label': column.title })
    return h('th', { class: column.class, scope: 'col' }, column.sortBy ? button(column.title, () => this.#sortBy(column)) : column.title)
  }

  /** @param {Column<Row>} column */
  #sortBy(column) {
    this.descending = column === this.sortColumn ? !this.descending : !!column.class?.includes('number')
    this.sortColumn = column
    this.#page = 0
    this.#turn(() => this.setRows(this.#rows))
  }

  /** @param {() => void} change */
  #turn(change) {
    change()
    this.options.turned?.()
  }

  /** @param {Row} row */
  #selectable(row) {
    return !!this.options.bulkActions?.some(({ applies }) => applies?.(row) ?? true)
  }

  /** @param {Row[]} rows */
  #sorted(rows) {
    const sortBy = this.sortColumn?.sortBy
    if (!sortBy) return rows
    const direction = this.descending ? -1 : 1
    const keyed = rows.map(row => ({ row, value: sortBy(row) }))
    keyed.sort(({ value: a }, { value: b }) =>
      direction * (typeof a === 'number' ? a - Number(b) : collator.compare(a, String(b))))
    return keyed.map(({ row }) => row)
  }

  /** @param {number} page to show afterwards */
  #filter(page) {
    const { searchText, key } = this.options
    const words = this.#search.value.toLowerCase().split(/\s+/).filter(Boolean)
    this.#matches = !searchText || words.length === 0 ? this.#rows : this.#rows.filter(row => {
      const text = searchText(row).toLowerCase()
      return words.every(word => text.includes(word))
    })
    this.#selected = new Set(this.#selectedRows().map(key))
    this.#show(page)
  }

  #selectedRows() {
    return this.#selected.size === 0 ? [] : this.#matches.filter(row => this.#selected.has(this.options.key(row)) && this.#selectable(row))
  }

  #toggleAll() {
    this.#selected = new Set(this.#selectAll.checked ? this.#matches.filter(row => this.#selectable(row)).map(this.options.key) : [])
    this.#drawSelection()
  }

  /** @param {number} page */
  #show(page) {
    const total = this.#matches.length
    this.#page = Math.max(0, Math.min(page, Math.ceil(total / pageSize) - 1))
    this.#drawRows(this.visible)
    this.#drawSelection()
    this.#drawFooter(this.#page * pageSize, total)
    this.columns.forEach((column, i) => {
      this.headers[i].ariaSort = column !== this.sortColumn ? null : this.descending ? 'descending' : 'ascending'
    })
    this.#grid.hidden = total === 0
    this.#notice.hidden = total > 0
    this.#search.hidden = this.#rows.length === 0
    if (total === 0) fill(this.#notice, this.#rows.length > 0 ? 'Nothing matches the filter.' : this.options.empty)
  }

  /**
   * Reuses the elements of unchanged rows, so that a refresh does not disturb the user.
   * @param {Row[]} rows
   */
  #drawRows(rows) {
    const before = this.#drawn
    this.#drawn = new Map(rows.map(row => {
      const key = this.options.key(row)
      const json = JSON.stringify(row)
      const old = before.get(key)
      return [key, old?.json === json ? old : { json, element: this.#rowElement(row, key) }]
    }))
    const elements = [...this.#drawn.values()].map(({ element }) => element)
    const shown = this.#body.children
    if (elements.length !== shown.length || elements.some((element, i) => element !== shown[i])) {
      keepFocus(this.#body, () => fill(this.#body, elements))
    }
  }

  /**
   * @param {Row} row
   * @param {string} key
   */
  #rowElement(row, key) {
    const onchange = () => {
      if (!this.#selected.delete(key)) this.#selected.add(key)
      this.#drawSelection()
    }
    const label = `Select ${this.options.label?.(row) ?? key}`
    return h('tr', {},
      this.options.bulkActions && h('td', { class: 'select' }, this.#selectable(row) && h('input', { type: 'checkbox', 'aria-label': label, onchange })),
      this.columns.map(column => h('td', { class: column.class }, column.cell(row))))
  }

  #drawSelection() {
    if (!this.options.bulkActions) return
    for (const [key, { element }] of this.#drawn) {
      const checkbox = element.querySelector('input')
      if (checkbox) checkbox.checked = this.#selected.has(key)
    }
    const amount = this.#selected.size
    const selectable = this.#matches.filter(row => this.#selectable(row)).length
    this.#selectAll.hidden = selectable === 0
    this.#selectAll.checked = amount > 0 && amount === selectable
    this.#selectAll.indeterminate = amount > 0 && amount < selectable
    const rowsFor = (/** @type {BulkAction<Row>} */ { applies }) => this.#selectedRows().filter(row => applies?.(row) ?? true)
    update(this.#bulkBar, amount > 0 && [
      h('span', { class: 'soft' }, `${amount.toLocaleString('en')} selected`),
      this.options.bulkActions.filter(action => rowsFor(action).length > 0)
        .map(action => button(action.label, () => action.run(rowsFor(action)), action.danger ? 'danger' : undefined)),
    ])
  }

  /**
   * @param {number} first
   * @param {number} total
   */
  #drawFooter(first, total) {
    const { noun } = this.options
    const amount = plural(total, noun?.[0] ?? 'row', noun?.[1])
    if (total <= pageSize) return update(this.#footer, noun && total > 0 && h('span', {}, amount))
    const last = Math.min(total, first + pageSize)
    const previous = button('Previous', () => this.#turn(() => this.#show(this.#page - 1)))
    const next = button('Next', () => this.#turn(() => this.#show(this.#page + 1)))
    previous.ariaDisabled = String(first === 0)
    next.ariaDisabled = String(last === total)
    update(this.#footer, h('span', {}, `${(first + 1).toLocaleString('en')}–${last.toLocaleString('en')} of ${amount}`), previous, next)
  }
}
