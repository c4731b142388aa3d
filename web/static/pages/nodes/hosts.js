// What an administrator can do with a host, and with the cluster after an upgrade.
import { call, UserError } from '../../lib/api.js'
import { ask } from '../../lib/dialog.js'
import { h } from '../../lib/dom.js'
import { atoll } from '../../lib/format.js'
import { explain, toast } from '../../lib/toast.js'
import { button } from '../../lib/widgets.js'

/** @typedef {() => Promise<void>} Refresh */
/** @typedef {import('../../lib/problems.js').Problem} Problem */

/**
 * @param {string} host
 * @param {Refresh} refresh
 */
async function startMaintenance(host, refresh) {
  try {
    await call('HostService/StartMaintenance', { host, duration: '1800s', dryRun: true })
  } catch (error) {
    if (!(error instanceof UserError) || error.code !== 'BUSY') throw error
    return ask({ title: `${host} cannot be put in maintenance now`, note: explain(error) })
  }
  return ask({
    title: `Put ${host} in maintenance?`, button: 'Start',
    note: 'It hands over its media, and its absence starts no repair.',
    fields: [{ name: 'minutes', label: 'Ends by itself after', value: '30', options: [['30', '30 minutes'], ['120', '2 hours'], ['480', '8 hours'], ['1440', '24 hours']] }],
    run: async ({ minutes }) => {
      /** @type {{warnings?: string[]}} */
      const { warnings = [] } = await call('HostService/StartMaintenance', { host, duration: `${60 * Number(minutes)}s` })
      await refresh()
      toast([`${host} is in maintenance`, ...warnings].join('; ') + '.', atoll('host maintenance', [host], '--for', `${minutes}m`))
    },
  })
}

/**
 * @param {string} host
 * @param {Refresh} refresh
 */
async function endMaintenance(host, refresh) {
  await call('HostService/EndMaintenance', { host })
  await refresh()
  toast(`The maintenance of ${host} has ended.`, atoll('host resume', [host]))
}

/** @param {Refresh} refresh */
function finalize(refresh) {
  return ask({
    title: 'Finalize the upgrade?', button: 'Finalize', danger: true,
    note: 'This turns on the new release’s features. The cluster can then no longer go back to an older release.',
    run: async () => {
      const { level } = await call('ClusterService/FinalizeUpgrade')
      await refresh()
      toast(`The cluster is at format level ${level}.`, 'atoll cluster finalize')
    },
  })
}

/**
 * @param {string} host
 * @param {boolean} inMaintenance
 * @param {Refresh} refresh
 * @returns {import('../../lib/menu.js').MenuItem[]}
 */
export function hostActions(host, inMaintenance, refresh) {
  return [inMaintenance ? { label: 'End maintenance', run: () => endMaintenance(host, refresh) } : { label: 'Start maintenance…', run: () => startMaintenance(host, refresh) }]
}

/**
 * Returns the button that ends a problem, if there is one.
 * @param {Problem} problem
 * @param {Refresh} refresh
 * @returns {HTMLElement | false}
 */
export function problemControl({ code, object = '' }, refresh) {
  if (code === 'finalize-due') return h('div', {}, button('Finalize…', () => finalize(refresh)))
  return code === 'host-maintenance' && h('div', {}, button('End maintenance', () => endMaintenance(object, refresh)))
}
