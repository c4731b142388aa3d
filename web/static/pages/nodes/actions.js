// What an administrator can do with nodes.
import { call } from '../../lib/api.js'
import { ask } from '../../lib/dialog.js'
import { h } from '../../lib/dom.js'
import { shell } from '../../lib/format.js'
import { toast } from '../../lib/toast.js'
import { command } from '../../lib/widgets.js'

/** @typedef {import('./types.js').StorageNode} StorageNode */

/**
 * @param {StorageNode} node
 * @returns {string}
 */
function diskName({ host, directory }) {
  return directory ? `disk ${directory} on ${host}` : `the disk on ${host}`
}
/** @typedef {() => Promise<void>} Refresh */

/**
 * @param {StorageNode} node
 * @param {StorageNode[]} all
 * @param {boolean} demo
 * @param {Refresh} refresh
 * @returns {Array<import('../../lib/menu.js').MenuItem | false>}
 */
export function nodeActions(node, all, demo, refresh) {
  const { id } = node
  const set = async (/** @type {object} */ change, /** @type {string} */ done, /** @type {string} */ line) => {
    await call('ClusterService/SetNode', { id, ...change })
    await refresh()
    toast(`Node ${id} ${done}.`, `atoll node ${line}`)
  }
  const inject = async (/** @type {string} */ fault) => {
    toast((await call('DemoService/Inject', { node: id, fault })).message, `atoll demo ${fault} ${id}`)
    await refresh()
  }
  const candidates = all.filter(other => other !== node && other.up && other.state === 'active')
  const drain = () => ask({
    title: `Drain node ${id}?`, note: `The data of ${diskName(node)} moves to other nodes, without interrupting clients.`, button: 'Drain',
    fields: [{
      name: 'heir', label: 'Preferred replacement',
      options: [['', 'Any nodes'], ...candidates.map(other => /** @type {[string, string]} */ ([String(other.id), `Node ${other.id}, ${diskName(other)}`]))],
    }],
    run: ({ heir }) => set({ state: 'draining', heir: Number(heir) }, 'is draining', heir ? `replace ${id} ${heir}` : `drain ${id}`),
  })
  const remove = () => ask({
    title: `Remove node ${id} permanently?`, note: `The cluster will never read ${diskName(node)} again.`, button: 'Remove', danger: true,
    run: () => set({ state: 'removed' }, 'is removed', `remove ${id}`),
  })
  const draining = node.state === 'draining'
  const faults = !demo ? [] : ['up', 'draining'].includes(node.condition) ? ['kill', 'pause', 'slow', 'corrupt', 'fill'] : ['revive']
  return [
    draining ? { label: 'Undrain', run: () => set({ state: 'active' }, 'is active again', `undrain ${id}`) } : { label: 'Drain…', run: drain },
    (draining || !node.up) && { label: 'Remove…', run: remove, danger: true },
    ...faults.map(fault => ({ label: `Demo: ${fault}`, run: () => inject(fault), danger: fault !== 'revive' })),
  ]
}

/**
 * @param {string} host the host of the server that answers
 * @param {boolean} demo
 * @param {Refresh} refresh
 * @returns {Promise<unknown>}
 */
export function addDisk(host, demo, refresh) {
  return ask({
    title: `Add a disk to ${host}`, button: 'Add',
    note: demo ? 'The demo makes a directory for it.' : 'The directory becomes a node. To add a disk to another server, use that server’s console.',
    fields: [!demo && { name: 'path', label: 'Directory', placeholder: '/mnt/disk2', help: 'An empty directory on the server, normally where a disk is mounted.' }],
    run: async ({ path }) => {
      if (demo) toast(`Added node ${(await call('DemoService/AddNode')).node}.`, 'atoll demo add-node')
      else toast(`Added node ${(await call('ClusterService/AddDisk', { path })).id}.`, shell('atoll', 'node', 'add', path))
      await refresh()
    },
  })
}

/**
 * @param {string} address the address of the API of the server that answers
 * @returns {Promise<void>}
 */
export async function addMachine(address) {
  const { token } = await call('ClusterService/CreateToken')
  const loopback = /^(127\.|\[::1\]|localhost:)/.test(address)
  await ask({
    title: 'Add a machine', note: 'Run this on it within an hour, with one --disk for each disk. The token can be used once.',
    body: [
      command(shell('atoll', 'server', '--join', address, '--token', token, '--disk', '/mnt/disk1')),
      loopback && h('p', { class: 'warn' }, 'This server listens on loopback, which other machines cannot reach. Restart it with --listen and an address of its network first.'),
    ],
  })
}
