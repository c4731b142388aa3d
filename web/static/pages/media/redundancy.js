// The choice of replicas or an erasure code.
import { call } from '../../lib/api.js'
import { redundancy } from '../../lib/format.js'

// Each with the nodes that it needs.
const common = { 'replicas=3': 3, 'replicas=2': 2, 'replicas=1': 1, 'ec=2+1': 3, 'ec=4+2': 6, 'ec=8+3': 11 }

/**
 * @param {string} setting
 * @returns {number} how many lost nodes it survives
 */
function survives(setting) {
  const [data, parity] = setting.split('=')[1].split('+').map(Number)
  return setting.startsWith('ec=') ? parity : data - 1
}

/**
 * @param {string} setting
 * @returns {string} what it costs and what it survives
 */
function describe(setting) {
  const [data, parity] = setting.split('=')[1].split('+').map(Number)
  const coded = setting.startsWith('ec=')
  const space = Number((coded ? (data + parity) / data : data).toFixed(2))
  const failures = survives(setting)
  return `${redundancy(setting)}: ${space}× space, ${failures ? `survives ${failures} lost` : 'no redundancy'}`
}

/**
 * A field with the settings that the cluster has enough nodes for.
 * @param {string} [current] the redundancy of an existing medium
 * @param {boolean} [locked] whether it holds locks, which keep its redundancy from being lowered
 * @returns {Promise<import('../../lib/dialog.js').Field>}
 */
export async function redundancyField(current, locked) {
  const { nodesTotal = 0, defaultReplicas } = await call('ClusterService/GetStatus')
  const possible = Object.entries(common).filter(([, nodes]) => nodes <= nodesTotal).map(([setting]) => setting)
    .filter(setting => !current || !locked || survives(setting) >= survives(current))
  /** @type {Array<[string, string]>} */
  const options = [...new Set(current ? [...possible, current] : possible)].map(setting => [setting, describe(setting)])
  if (!current) options.unshift(['', `Default (${redundancy(`replicas=${defaultReplicas}`)})`])
  return { name: 'redundancy', label: 'Redundancy', value: current, options }
}
