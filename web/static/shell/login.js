// Logging in, with a password or with the one-time code of "atoll console".
import { request } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { saveSession } from '../lib/session.js'
import { explain } from '../lib/toast.js'
import { signOnButton } from './signon.js'

/**
 * @param {{code: string} | {user: string, password: string}} credentials
 * @returns {Promise<void>}
 */
export async function logIn(credentials) {
  const response = await request('POST', '/console/login', { body: JSON.stringify(credentials) })
  saveSession(await response.json())
}

/**
 * @param {string} reason why the user has to log in again, or ""
 * @param {() => void} loggedIn
 * @returns {HTMLElement}
 */
export function loginPage(reason, loggedIn) {
  const user = h('input', { name: 'user', autocomplete: 'username', autocapitalize: 'off', required: true })
  const password = h('input', { name: 'password', type: 'password', autocomplete: 'current-password', required: true })
  const problem = h('p', { class: 'error', role: 'alert' }, reason)
  const onsubmit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault()
    problem.textContent = ''
    logIn({ user: user.value, password: password.value }).then(loggedIn, error => { problem.textContent = explain(error) })
  }
  return h('main', { id: 'login' },
    h('h1', { class: 'brand' }, h('img', { src: '/web/icon.svg', alt: '' }), 'Atoll'),
    signOnButton(text => { problem.textContent = text }),
    h('form', { class: 'card', onsubmit },
      h('label', {}, h('span', {}, 'User'), user),
      h('label', {}, h('span', {}, 'Password'), password),
      problem,
      h('button', { class: 'main' }, 'Log in')),
    h('p', { class: 'soft' }, 'Or run ', h('code', {}, 'atoll console'), ' on the server: it prints a URL that logs you in as root.'))
}
