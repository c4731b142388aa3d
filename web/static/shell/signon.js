// Signing in at the identity provider. The tab keeps the secret of its sign-in, so no other browser can finish it.
import { request, UserError } from '../lib/api.js'
import { h } from '../lib/dom.js'
import { saveSession } from '../lib/session.js'
import { explain } from '../lib/toast.js'
import { button, card, command } from '../lib/widgets.js'

const storageKey = 'atoll-sign-in'

/**
 * @param {'begin' | 'finish'} name
 * @param {object} message
 * @returns {Promise<any>}
 */
async function step(name, message) {
  return (await request('POST', '/console/sso/' + name, { body: JSON.stringify(message) })).json()
}

async function beginSignIn() {
  const { url, flow } = await step('begin', { origin: location.origin })
  sessionStorage.setItem(storageKey, JSON.stringify({ flow, page: location.hash }))
  location.assign(url)
}

/**
 * Returns an element that gets a button if the cluster has an identity provider.
 * @param {(reason: string) => void} failed
 * @returns {HTMLElement}
 */
export function signOnButton(failed) {
  const place = h('div', { hidden: true })
  request('GET', '/console/sso').then(response => response.json()).then(({ label }) => {
    if (!label) return
    place.append(button(`Sign in with ${label}`, () => beginSignIn().catch(error => failed(explain(error))), 'main'))
    place.hidden = false
  }, () => {}) // The form shows when the server does not answer.
  return place
}

/**
 * Acts on the provider's answer. It logs in, or returns a page with the code for a terminal.
 * @param {URLSearchParams} answer
 * @returns {Promise<HTMLElement | undefined>}
 */
export async function finishSignIn(answer) {
  const state = answer.get('state') ?? ''
  const code = answer.get('code')
  const { flow, page } = JSON.parse(sessionStorage.getItem(storageKey) ?? '{}')
  sessionStorage.removeItem(storageKey)
  if (!code) {
    const reason = /^[a-z_]{1,40}$/.exec(answer.get('error') ?? '')?.[0] ?? 'no reason' // Anybody can write this address.
    throw new UserError(`The identity provider has refused the sign-in (${reason}).`)
  }
  if (state.startsWith('paste-')) {
    if (!/^[\w.~+/=-]+$/.test(code)) throw new UserError('This address has no code of a sign-in.') // It would end up in a terminal.
    return codePage(code)
  }
  if (!flow) throw new UserError('This sign-in did not begin in this tab. Sign in again.')
  saveSession(await step('finish', { flow, state, code }))
  history.replaceState(null, '', '/' + page)
  return undefined
}

/**
 * @param {string} code
 * @returns {HTMLElement}
 */
function codePage(code) {
  return h('main', { id: 'login' },
    h('h1', { class: 'brand' }, h('img', { src: '/web/icon.svg', alt: '' }), 'Atoll'),
    card(h('p', {}, 'Paste this code where you ran ', h('code', {}, 'atoll login'), ':'), command(code)),
    h('p', { class: 'soft' }, 'If somebody else sent you here, close this page. With the code, that person could act as you.'))
}
