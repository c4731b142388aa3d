// Modal dialogs with a form.
import { h, refocus } from './dom.js'
import { explain, isAbort, showError } from './toast.js'
import { select } from './widgets.js'

/**
 * @typedef {object} Field
 * @property {string} name
 * @property {string} label
 * @property {string} [value] the initial value; anything but "" checks a checkbox
 * @property {'text' | 'password' | 'checkbox' | 'textarea' | 'code' | 'datetime-local'} [type]
 * @property {Array<[string, string]>} [options] values and texts to choose from
 * @property {string} [placeholder]
 * @property {string} [help]
 * @property {boolean} [optional]
 * @property {boolean} [advanced] puts the field under "More options"
 */

/**
 * @typedef {object} Question
 * @property {string} title
 * @property {string} [note]
 * @property {import('./dom.js').Child} [body] shown below the note
 * @property {Array<Field | false>} [fields]
 * @property {boolean} [columns] puts the fields into two columns
 * @property {string} [button]
 * @property {boolean} [danger]
 * @property {boolean} [stoppable] run stops when the dialog closes; otherwise its work goes on
 * @property {(values: Record<string, string>) => unknown} [run] does the work. If it throws, the
 *   dialog stays open with the reason. Without it, the dialog only informs.
 */

/**
 * @param {Field} field
 * @returns {HTMLElement}
 */
function fieldElement({ name, label, value = '', type = 'text', options, placeholder, help, optional }) {
  if (type === 'checkbox') {
    return h('label', { class: 'check' }, h('input', { type, name, checked: value !== '' }), h('span', {}, label))
  }
  const common = { placeholder, required: !optional, spellcheck: 'false', autocapitalize: 'off' }
  let control
  if (options) control = select(label, options, value)
  else if (type === 'textarea') control = h('textarea', { ...common, rows: 3 }, value)
  else if (type === 'code') control = h('textarea', { ...common, rows: 16, class: 'code', wrap: 'off' }, value)
  else control = h('input', { ...common, type, value, autocomplete: type === 'password' ? 'new-password' : 'off' })
  control.name = name
  return h('label', {}, h('span', {}, label), control, help && h('small', { class: 'soft' }, help))
}

/**
 * Removes the spaces around what the user has typed, since nobody sees them in a name. An unchanged value keeps its own.
 * @param {HTMLFormElement} form
 * @param {Array<Field | false>} fields
 */
function trimInputs(form, fields) {
  for (const field of fields) {
    if (!field || field.options || (field.type ?? 'text') !== 'text') continue
    const input = form.querySelector(`input[name="${CSS.escape(field.name)}"]`)
    if (input instanceof HTMLInputElement && input.value !== field.value) input.value = input.value.trim()
  }
}

/**
 * Opens a dialog.
 * @param {Question} question
 * @returns {Promise<boolean>} once it is closed: whether run succeeded
 */
export function ask({ title, note, body, fields = [], columns, button = 'Save', danger, stoppable, run }) {
  return new Promise(resolve => {
    const problem = h('p', { class: 'error', role: 'alert' })
    const submit = h('button', { class: danger ? 'main danger' : 'main' }, button)
    const cancel = h('button', { type: 'button', onclick: () => dialog.close() }, run ? 'Cancel' : 'Close')
    const opener = document.activeElement
    let working = false

    const onsubmit = async (/** @type {SubmitEvent} */ event) => {
      event.preventDefault()
      if (working) return
      trimInputs(form, fields)
      if (!form.reportValidity()) return
      working = true
      submit.ariaDisabled = 'true'
      cancel.textContent = stoppable ? 'Stop' : 'Hide'
      problem.textContent = ''
      try {
        await run?.(Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value)])))
        dialog.close()
        resolve(true)
      } catch (error) {
        if (dialog.open && !isAbort(error)) problem.textContent = explain(error)
        else showError(error)
        if (!dialog.open) resolve(false)
      }
      working = false
      submit.ariaDisabled = null
      cancel.textContent = 'Cancel'
    }
    const onclose = () => {
      dialog.remove()
      if (document.activeElement === document.body && opener?.ariaLabel) refocus(opener)
      if (!working) resolve(false)
    }

    const advanced = fields.flatMap(field => field && field.advanced ? [fieldElement(field)] : [])
    const form = h('form', { onsubmit, oninput: () => { problem.textContent = '' } },
      h('h2', {}, title),
      note && h('p', { class: 'soft' }, note),
      body,
      h('div', { class: columns ? 'fields two' : 'fields' }, fields.map(field => field && !field.advanced && fieldElement(field))),
      advanced.length > 0 && h('details', {}, h('summary', {}, 'More options'), h('div', { class: 'fields' }, advanced)),
      problem,
      h('div', { class: 'row' }, cancel, run && submit))
    const dialog = h('dialog', { 'aria-label': title, onclose }, form)
    document.body.append(dialog)
    dialog.showModal()
    if (document.activeElement instanceof HTMLInputElement) document.activeElement.select()
  })
}
