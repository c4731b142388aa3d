// Runs in every page of the console's tests, and finds things as a user does: by what they say.
// A step returns '' when it is done, or else why it cannot be done yet.
(() => {
  const tidy = text => text.replace(/\s+/g, ' ').trim()
  const visible = element => element.checkVisibility()

  // An open menu or dialog hides the rest.
  const foreground = () => document.querySelector('.menu') ?? [...document.querySelectorAll('dialog[open]')].at(-1) ?? document.body

  const labels = element => [
    element.getAttribute('aria-label'), element.labels?.[0]?.querySelector('span')?.textContent, element.textContent,
  ].filter(Boolean).map(tidy)

  const usable = (root, selector) => [...root.querySelectorAll(selector)]
    .filter(element => visible(element) && !element.disabled && element.ariaDisabled !== 'true')

  const controls = 'button, a[href], summary, input[type=checkbox], [role=button]'

  // The innermost row, item or card that shows the text and has the control.
  const controlNear = (text, label) => [...document.querySelectorAll('#page :is(tr, li, .card)')]
    .filter(part => visible(part) && tidy(part.innerText).includes(text))
    .sort((a, b) => a.innerText.length - b.innerText.length)
    .flatMap(part => usable(part, controls).filter(element => labels(element).includes(label)))[0]

  const press = (element, label) => {
    if (!element) return `no control "${label}"`
    element.focus()
    element.click()
    return ''
  }

  // A message leaves the screen after some seconds, which a slow test could miss: all are remembered
  // until forgetMessages.
  let messages = []
  let onChange = () => {}
  new MutationObserver(changes => {
    onChange()
    for (const { target, addedNodes } of changes) {
      if (target.id === 'toasts') messages.push(...[...addedNodes].map(node => node.textContent))
    }
  }).observe(document, { childList: true, attributes: true, subtree: true })
  globalThis.forgetMessages = () => { messages = [] }

  const leaving = () => (document.querySelector('#page > .page')?.dataset.address ?? location.hash) !== location.hash

  const steps = {
    loaded(address) {
      const page = document.querySelector('#page > .page:not([aria-busy])')
      const drawn = page && (address === null || page.dataset.address === new URL(address, location).hash)
      return drawn || document.querySelector('#login') ? '' : 'the page is loading'
    },
    see(selector, texts, wanted) {
      const parts = [...document.querySelectorAll(selector)]
      if (parts.length === 0 && wanted) return `no ${selector}`
      const shown = tidy(parts.map(part => part.innerText ?? part.textContent).concat(selector === 'body' ? messages : []).join(' '))
      const wrong = texts.filter(text => shown.includes(text) !== wanted)
      return wrong.length === 0 ? '' : `${selector} ${wanted ? 'lacks' : 'still has'} ${JSON.stringify(wrong)} in "${shown.slice(0, 300)}"`
    },
    controls(selector, wanted) {
      const root = document.querySelector(selector)
      if (!root) return `no ${selector}`
      const offered = usable(root, 'button, input[type=checkbox]').filter(element => !element.matches('.cmd *, th button')).map(element => labels(element)[0])
      return String(offered.sort()) === String(wanted.sort()) ? '' : `${selector} offers ${JSON.stringify(offered)}`
    },
    click: label => press(usable(foreground(), controls).find(element => labels(element).includes(label)), label),
    clickNear: (text, label) => foreground() === document.body ? press(controlNear(text, label), label) : 'a dialog is open',
    fill(label, value) {
      const field = usable(foreground(), 'input, select, textarea').find(element => labels(element).includes(label))
      if (!field) return `no field "${label}"`
      if (field.options) {
        const option = [...field.options].find(option => option.value === value) ??
          [...field.options].find(option => option.text.includes(value))
        if (!option) return `no option "${value}"`
        value = option.value
      }
      field.focus()
      field.value = value
      field.dispatchEvent(new Event('input', { bubbles: true }))
      field.dispatchEvent(new Event('change', { bubbles: true }))
      return ''
    },
    holds: value => value ? '' : 'it does not hold',
  }

  // Repeats a step, whenever the page changes, until it is done or the time is up, and returns its last answer.
  globalThis.repeatStep = async (milliseconds, step) => {
    for (const end = performance.now() + milliseconds; ;) {
      const obstacle = leaving() ? 'the page is about to change' : step(steps)
      if (!obstacle || performance.now() > end) return obstacle
      await new Promise(resolve => {
        onChange = resolve
        setTimeout(resolve, 200)
      })
    }
  }
})()
