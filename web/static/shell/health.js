// Warns on every page while the cluster is not healthy.
import { h, update } from '../lib/dom.js'
import { poller } from '../lib/poll.js'
import { fetchStatus, forgetStatus, lastStatus, statusArrived } from '../lib/status.js'

/**
 * @param {AbortSignal} signal
 * @returns {HTMLElement}
 */
export function healthBanner(signal) {
  const element = h('div', { id: 'health' })
  const draw = () => {
    const { health, stale = false, causes = [] } = lastStatus() ?? {}
    const cause = stale ? 'no quorum, so this server serves no media' : causes[0]?.text
    update(element, health && health !== 'healthy' && h('p', { class: `banner ${health === 'critical' ? 'bad' : 'warn'}`, role: 'status' },
      h('b', {}, `The cluster is ${health}`), cause ? `: ${cause}. ` : '. ', h('a', { href: '#' }, 'Details')))
  }
  const { refresh, start } = poller(10, signal, async () => {
    await fetchStatus(signal).catch(() => { // Pages report a silent server.
      forgetStatus()
      draw()
    })
  })
  forgetStatus()
  start()
  addEventListener(statusArrived, draw, { signal })
  addEventListener('hashchange', refresh, { signal })
  return element
}
