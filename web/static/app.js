// Starts the console, and switches between the login and the pages.
import { request } from './lib/api.js'
import { fill, h } from './lib/dom.js'
import { currentSession, saveSession, sessionEnded } from './lib/session.js'
import { explain } from './lib/toast.js'
import { refreshTimes } from './lib/widgets.js'
import { frame } from './shell/frame.js'
import { handleShortcut } from './shell/keyboard.js'
import { logIn, loginPage } from './shell/login.js'
import { leavePage, showPage } from './shell/router.js'
import { finishSignIn } from './shell/signon.js'
import { applyTheme } from './shell/theme.js'

const main = h('main', { id: 'page', tabindex: '-1' })

/** @type {string | undefined} whom the frame was drawn for */
let drawnFor
let frameLife = new AbortController()

/** @param {string} [reason] */
function showLogin(reason = '') {
  leavePage()
  frameLife.abort()
  drawnFor = undefined
  document.title = 'Log in · Atoll'
  fill(document.body, loginPage(reason, show))
  document.querySelector('input')?.focus()
}

function show() {
  const session = currentSession()
  if (!session) return showLogin()
  if (session.user !== drawnFor) {
    frameLife.abort()
    frameLife = new AbortController()
    fill(document.body, frame(main, logOut, frameLife.signal))
    drawnFor = session.user
  }
  showPage(main)
}

async function logOut() {
  leavePage()
  frameLife.abort()
  const reason = await request('POST', '/console/logout').then(() => '', explain)
  saveSession(null)
  showLogin(reason)
}

// The identity provider's answer arrives behind the "#".
function followProvider() {
  const answer = new URLSearchParams(location.hash.slice('#sso?'.length))
  history.replaceState(null, '', '/')
  finishSignIn(answer).then(page => {
    if (!page) return show()
    showLogin() // This ends the page that may be open.
    fill(document.body, page)
  }, error => showLogin(explain(error)))
}

// The URL of "atoll console" has a code behind the "#", which no server sees and no history keeps.
function followAddress() {
  if (location.hash.startsWith('#sso?')) return followProvider()
  const code = /^#login=(\w+)$/.exec(location.hash)?.[1]
  if (!code) return show()
  history.replaceState(null, '', '/')
  logIn({ code }).then(show, error => showLogin(explain(error)))
}

addEventListener('hashchange', followAddress)
addEventListener('keydown', handleShortcut)
addEventListener(sessionEnded, () => {
  if (!currentSession()) return
  saveSession(null)
  showLogin('Your session has ended.')
})
addEventListener('storage', () => { // another tab logged in or out, or chose a theme
  applyTheme()
  if (currentSession()?.user !== drawnFor) show()
})
setInterval(refreshTimes, 30_000)
applyTheme()
followAddress()
