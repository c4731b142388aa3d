// Warns on every page while the cluster is not healthy.
import { call } from '../lib/api.js'
import { h, update } from '../lib/dom.js'
import { poller } from '../lib/poll.js'

/**
 * @param {AbortSignal} signal
 * @returns {HTMLElement}
 */
export function healthBanner(signal) {
  const element = h('div', { id: 'health' })
  const { refresh, start } = poller(20, signal, async () => {
    const { health, reasons = [] } = await call('ClusterService/GetStatus', {}, signal).catch(() => ({})) // pages report a silent server
    update(element, health && health !== 'healthy' && h('p', { class: `banner ${health === 'critical' ? 'bad' : 'warn'}`, role: 'status' },
      h('b', {}, `The cluster is ${health}`), reasons.length > 0 ? `: ${reasons[0]}. ` : '. ', h('a', { href: '#' }, 'Details')))
  })
  start()
  addEventListener('hashchange', refresh, { signal })
  return element
}
