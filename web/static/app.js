// The frame around the pages: who is logged in, where one is, what one may go to.
import { fill, h, request, session, told } from './lib.js'
import { home, nodes, events, settings, users, trash } from './cluster.js'
import { media, medium } from './media.js'
import { files } from './files.js'

const pages = [
  ['', 'Overview', home], ['volumes', 'Volumes', (el, s) => media(el, s, 'volume')], ['fs', 'File systems', (el, s) => media(el, s, 'fs')],
  ['db', 'Databases', (el, s) => media(el, s, 'db')], ['nodes', 'Nodes', nodes], ['events', 'Events', events],
  ['trash', 'Trash', trash], ['users', 'Users', users], ['settings', 'Settings', settings],
]
const inner = { medium, files } // reached from others: #medium/NAME, #files/NAME:/PATH

let leave = new AbortController()

function frame() {
  const who = session.get()
  const main = h('main', { id: 'page', tabindex: '-1' })
  fill(document.body, 
    h('div', { id: 'shell' }, h('nav', { id: 'side', 'aria-label': 'Pages' },
      h('a', { id: 'brand', href: '#' }, h('img', { src: '/web/icon.svg', alt: '' }), h('span', {}, 'Atoll')),
      pages.map(([path, title]) => h('a', { class: 'nav', href: '#' + path, 'data-path': path }, title)),
      h('div', { class: 'rest' }), h('small', {}, who.user), h('button', { class: 'link', onclick: logout }, 'Log out')), main),
    h('div', { id: 'toasts' }))
  show()
}

async function show() {
  if (!session.get()) return login()
  if (!document.querySelector('#page')) return frame()
  const [path, ...rest] = location.hash.slice(1).split('/')
  const rest0 = decodeURIComponent(rest.join('/'))
  leave.abort()
  leave = new AbortController()
  const page = pages.find(p => p[0] === path)
  const main = document.querySelector('#page')
  const el = h('div', {})
  fill(main, el)
  document.querySelectorAll('#side .nav').forEach(a => a.classList.toggle('on', a.dataset.path === path))
  document.title = (page?.[1] ?? (rest0 || 'Atoll')) + ' · Atoll'
  try {
    await (page?.[2] ?? inner[path] ?? home)(el, leave.signal, rest0)
  } catch (err) {
    if (err.name !== 'AbortError') fill(el, h('div', { class: 'card' }, h('h1', {}, 'This page cannot be shown'), h('p', { class: 'bad' }, err.message), err.hint && h('p', { class: 'soft' }, err.hint)))
  }
}

async function logout() {
  await request('POST', '/console/logout').catch(told)
  session.set(null)
  login()
}

function enter(resp) {
  session.set(resp)
  frame()
}
const tryLogin = async body => enter(await (await request('POST', '/console/login', JSON.stringify(body))).json())

function login(problem) {
  leave.abort()
  session.set(null)
  const error = h('p', { class: 'bad', role: 'alert' }, problem ?? '')
  const form = h('form', {
    onsubmit: e => {
      e.preventDefault()
      error.textContent = ''
      tryLogin(Object.fromEntries(new FormData(form))).catch(err => { error.textContent = err.message })
    },
  }, h('input', { name: 'user', placeholder: 'User', 'aria-label': 'User', autocomplete: 'username', required: true, autofocus: true }),
  h('input', { name: 'password', type: 'password', placeholder: 'Password', 'aria-label': 'Password', autocomplete: 'current-password', required: true }), h('button', { class: 'main' }, 'Log in'))
  document.title = 'Log in · Atoll'
  fill(document.body, h('div', { id: 'login' }, h('img', { src: '/web/icon.svg', alt: '' }), h('h1', {}, 'Atoll'), form, error,
    h('p', { class: 'soft' }, 'Or run ', h('code', {}, 'atoll console'), ' on the server: it prints a URL that logs you in as root.')), h('div', { id: 'toasts' }))
}

// begin looks at the address. One of "atoll console" has a code behind the #, which no
// server sees and no history keeps.
function begin() {
  const code = /^#login=(\w+)$/.exec(location.hash)?.[1]
  if (!code) return show()
  history.replaceState(null, '', '/')
  tryLogin({ code }).catch(err => login(err.message))
}

window.addEventListener('hashchange', begin)
window.addEventListener('atoll-login', () => { if (session.get()) login('Your session has ended.') })
window.addEventListener('keydown', e => {
  if (e.target.matches('input, select, textarea') || e.ctrlKey || e.metaKey || e.altKey) return
  if (e.key === '/') { document.querySelector('input[type=search]')?.focus(); e.preventDefault() }
})

begin()
