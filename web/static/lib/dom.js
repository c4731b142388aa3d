// Builds elements. Strings always become text nodes, so what users wrote is never markup.

/** @typedef {Node | string | number | false | null | undefined} Leaf */
/** @typedef {Leaf | Array<Leaf | Array<Leaf | Leaf[]>>} Child */
/** @typedef {Record<string, unknown>} Attributes */

/**
 * Makes an HTML element. Attributes that begin with "on" are listeners, `style` is an object of
 * CSS properties, and false, null and undefined are left out.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function h(tag, attributes = {}, ...children) {
  return build(document.createElement(tag), attributes, children)
}

/**
 * Makes an SVG element, like h.
 * @template {keyof SVGElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 * @returns {SVGElementTagNameMap[Tag]}
 */
export function svg(tag, attributes = {}, ...children) {
  return build(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children)
}

/**
 * @template {HTMLElement | SVGElement} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 * @returns {E}
 */
function build(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === undefined || value === null || value === false) continue
    if (name.startsWith('on')) {
      element.addEventListener(name.slice(2), /** @type {EventListener} */ (value))
    } else if (name === 'style') {
      Object.assign(element.style, value) // the content security policy forbids the attribute
    } else {
      element.setAttribute(name, value === true ? '' : String(value))
    }
  }
  return add(element, ...children)
}

/**
 * Appends children.
 * @template {Element} E
 * @param {E} parent
 * @param {...Child} children
 * @returns {E}
 */
export function add(parent, ...children) {
  for (const child of children.flat(3)) {
    if (child instanceof Node) parent.append(child)
    else if (child || child === 0) parent.append(String(child))
  }
  return parent
}

/**
 * Replaces all children.
 * @template {Element} E
 * @param {E} parent
 * @param {...Child} children
 * @returns {E}
 */
export function fill(parent, ...children) {
  parent.replaceChildren()
  return add(parent, ...children)
}

/**
 * Like fill, for what is redrawn periodically. If nothing visible changed, the old children stay,
 * with their listeners and the user's selection. Otherwise the focus moves to the equal control.
 * @param {Element} parent
 * @param {...Child} children
 */
export function update(parent, ...children) {
  const next = add(/** @type {Element} */ (parent.cloneNode()), ...children)
  if (!next.isEqualNode(parent)) keepFocus(parent, () => fill(parent, [...next.childNodes]))
}

/**
 * Runs redraw, and gives the focus back to the control in parent that had it, or to its equal.
 * @param {Element} parent
 * @param {() => void} redraw
 */
export function keepFocus(parent, redraw) {
  const focused = document.activeElement
  const inside = focused instanceof HTMLElement && parent.contains(focused)
  redraw()
  if (inside) refocus(focused, parent)
}

/**
 * Focuses a control or, if a redraw has replaced it, its equal.
 * @param {Element | null} focused
 * @param {Element} [parent] where to look for the equal
 */
export function refocus(focused, parent = document.body) {
  if (!focused) return
  const label = (/** @type {Element} */ element) => element.getAttribute('aria-label') ?? element.textContent
  const successor = focused.isConnected
    ? focused
    : [...parent.querySelectorAll(focused.localName)].find(element => label(element) === label(focused))
  if (successor instanceof HTMLElement) successor.focus({ preventScroll: true })
}
