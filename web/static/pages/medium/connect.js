// The commands and addresses with which clients reach a medium.
import { call } from '../../lib/api.js'
import { fill, h } from '../../lib/dom.js'
import { atoll, shell } from '../../lib/format.js'
import { currentSession, isAdmin } from '../../lib/session.js'
import { command } from '../../lib/widgets.js'
import { fileURL } from '../files/gateway.js'

/** @typedef {import('../../lib/types.js').Medium} Medium */
/** @typedef {[title: string, ...lines: string[]]} Snippet */

/** @returns {string[]} the flags that make the command line act as this user. Root uses the server's socket. */
export function loginFlags() {
  const user = currentSession()?.user ?? 'root'
  return user === 'root' ? [] : ['--server', location.origin, '--user', user]
}

/**
 * @param {Medium} medium
 * @returns {Snippet[]}
 */
function volumeSnippets({ name, urls = [], sharedUrl }) {
  const sockets = urls.filter(url => url.includes('+unix:'))
  const tcp = sharedUrl ? [sharedUrl] : urls.filter(url => !sockets.includes(url))
  const usable = isAdmin() ? [...tcp, ...sockets] : tcp // the socket is for the server's user
  return [
    ['Block device', atoll('volume attach', [name], loginFlags())],
    ['NBD', ...usable],
    ['QEMU', ...usable.slice(0, 1).map(url => shell('-drive', `file=${url.replaceAll(',', ',,')},format=raw,if=virtio`))],
  ]
}

/**
 * @param {Medium} medium
 * @returns {Snippet[]}
 */
function fileSystemSnippets({ name, sharedUrl }) {
  const { origin } = sharedUrl ? new URL(sharedUrl) : location
  return [
    ['Mount', atoll('mount', [name, '/mnt/' + name.split('/').at(-1)], loginFlags())],
    ['Copy files', atoll('cp -r', ['.', name + ':/'], loginFlags())],
    ['HTTP', origin + fileURL(name, '')],
    ['WebDAV', origin + fileURL(name, '').replace(/:\/$/, '/')],
  ]
}

/**
 * @param {Medium} medium
 * @param {string} address HOST:PORT, where this server listens for Redis clients
 * @returns {Snippet[]}
 */
export function databaseSnippets({ name }, address) {
  const [, listening, port] = /^\[?(.*?)\]?:(\d+)$/.exec(address) ?? []
  const loopback = /^(127\.|::1$)/.test(listening) // On loopback, clients need neither TLS nor a login.
  const host = ['', '::', '0.0.0.0'].includes(listening) ? location.hostname.replace(/^\[|\]$/g, '') : listening
  const login = !loopback && ['--tls', '--cacert', 'ca.pem', '--user', currentSession()?.user ?? '', '--askpass']
  const database = /[\s"'\\]/.test(name) ? JSON.stringify(name) : name
  return [
    ['Get the cluster’s CA', ...loopback ? [] : [shell('atoll', 'certificate', 'authority', loginFlags()) + ' > ca.pem']],
    [loopback ? 'Redis clients, on the server’s machine' : 'Redis clients', shell('redis-cli', '-h', host, '-p', port, login), `SELECT ${database}`],
  ]
}

/**
 * @param {HTMLElement} element
 * @param {Medium} medium
 * @param {AbortSignal} signal
 */
export async function connectCard(element, medium, signal) {
  fill(element, h('h2', {}, 'Connect'))
  /** @type {Snippet[]} */
  let snippets = []
  if (medium.kind === 'volume') snippets = volumeSnippets(medium)
  else if (medium.kind === 'fs') snippets = fileSystemSnippets(medium)
  else {
    /** @type {{processes?: Array<{answering?: boolean, redis?: string}>}} */
    const { processes = [] } = await call('ClusterService/GetStatus', {}, signal)
    const address = processes.find(process => process.answering)?.redis
    if (address) snippets = databaseSnippets(medium, address)
    else element.append(h('p', { class: 'soft' }, 'This server does not listen for Redis clients. Start it with --redis HOST:PORT.'))
  }
  for (const [title, ...lines] of snippets) {
    if (lines.length > 0) element.append(h('h3', {}, title), ...lines.map(command))
  }
}
