// The commands and addresses with which clients reach a medium.
import { call } from '../../lib/api.js'
import { isBucket } from '../../lib/buckets.js'
import { fill, h } from '../../lib/dom.js'
import { atoll, shell } from '../../lib/format.js'
import { may } from '../../lib/permissions.js'
import { currentSession, isAdmin, loginFlags } from '../../lib/session.js'
import { button, cardHead, command } from '../../lib/widgets.js'
import { createAccessKey } from '../accesskeys.js'
import { fileURL } from '../files/gateway.js'

/** @typedef {import('../../lib/types.js').Medium} Medium */
/** @typedef {[title: string, ...lines: string[]]} Snippet */

/**
 * @param {Medium} medium
 * @returns {Snippet[]} what a user of single sign-on, who has no password, runs first
 */
function signInSnippets({ kind }) {
  if (!currentSession()?.signOn) return []
  const protocol = kind === 'db' ? 'Redis' : kind === 'fs' && 'HTTP and WebDAV'
  return [
    ['Sign in first', shell('atoll', 'login', loginFlags())],
    [`Get a password for ${protocol}`, ...protocol ? [shell('atoll', 'login', '--print', loginFlags())] : []],
  ]
}

/** @param {Medium} medium */
const readOnlyFlag = medium => !may(medium, 'write') && '--read-only'

/**
 * @param {Medium} medium
 * @returns {Snippet[]}
 */
function volumeSnippets(medium) {
  const { name, urls = [], sharedUrl } = medium
  const sockets = urls.filter(url => url.includes('+unix:'))
  const tcp = sharedUrl ? [sharedUrl] : urls.filter(url => !sockets.includes(url))
  const usable = isAdmin() ? [...tcp, ...sockets] : tcp // the socket is for the server's user
  return [
    ['Block device', atoll('volume attach', [name], readOnlyFlag(medium), loginFlags())],
    ['NBD', ...usable],
    ['QEMU', ...usable.slice(0, 1).map(url => shell('-drive', `file=${url.replaceAll(',', ',,')},format=raw,if=virtio${may(medium, 'write') ? '' : ',readonly=on'}`))],
  ]
}

/**
 * @param {Medium} medium
 * @returns {Snippet[]}
 */
function fileSystemSnippets(medium) {
  const { name, sharedUrl } = medium
  const { origin } = sharedUrl ? new URL(sharedUrl) : location
  return [
    ['Mount', atoll('mount', [name, '/mnt/' + name.split('/').at(-1)], readOnlyFlag(medium), loginFlags())],
    ['Copy files', atoll('cp -r', may(medium, 'write') ? ['.', name + ':/'] : [name + ':/', '.'], loginFlags())],
    ['HTTP', origin + fileURL(name, '')],
    ['WebDAV', origin + fileURL(name, '').replace(/:\/$/, '/')],
  ]
}

/**
 * @param {string} address HOST:PORT, where this server listens
 * @returns {{host: string, port: string, loopback: boolean}} where clients reach it. On loopback, they need no TLS.
 */
function reach(address) {
  const [, listening, port] = /^\[?(.*?)\]?:(\d+)$/.exec(address) ?? []
  const host = ['', '::', '0.0.0.0'].includes(listening) ? location.hostname.replace(/^\[|\]$/g, '') : listening
  return { host, port, loopback: /^(127\.|::1$)/.test(listening) }
}

/**
 * @param {boolean} loopback
 * @returns {Snippet}
 */
function authoritySnippet(loopback) {
  return ['Get the cluster’s CA', ...loopback ? [] : [shell('atoll', 'certificate', 'authority', loginFlags()) + ' > ca.pem']]
}

/**
 * @param {Medium} medium
 * @param {string} address HOST:PORT, where this server listens for S3 clients
 * @returns {Snippet[]}
 */
function bucketSnippets(medium, address) {
  const { name } = medium
  const { host, port, loopback } = reach(address)
  const endpoint = `${loopback ? 'http' : 'https'}://${host.includes(':') ? `[${host}]` : host}:${port}`
  return [
    authoritySnippet(loopback),
    [loopback ? 'S3 clients, on the server’s machine' : 'S3 clients',
      `export $(${atoll('s3 key create', [], '--bucket', name, readOnlyFlag(medium), '-q', loginFlags())})`,
      shell('aws', '--endpoint-url', endpoint, !loopback && ['--ca-bundle', 'ca.pem'], 's3', 'ls', 's3://' + name)],
  ]
}

/**
 * @param {Medium} medium
 * @param {string} address HOST:PORT, where this server listens for Redis clients
 * @returns {Snippet[]}
 */
export function databaseSnippets({ name }, address) {
  const { host, port, loopback } = reach(address)
  const login = !loopback && ['--tls', '--cacert', 'ca.pem', '--user', currentSession()?.user ?? '', '--askpass']
  const database = /[\s"'\\]/.test(name) ? JSON.stringify(name) : name
  return [
    authoritySnippet(loopback),
    [loopback ? 'Redis clients, on the server’s machine' : 'Redis clients', shell('redis-cli', '-h', host, '-p', port, login), `SELECT ${database}`],
  ]
}

/**
 * @param {HTMLElement} element
 * @param {Medium} medium
 * @param {AbortSignal} signal
 */
export async function connectCard(element, medium, signal) {
  const bucket = isBucket(medium)
  fill(element, bucket ? cardHead('Connect', button('New access key…', () => createAccessKey(medium))) : h('h2', {}, 'Connect'))
  /** @type {Snippet[]} */
  let snippets = []
  if (medium.kind === 'volume') snippets = volumeSnippets(medium)
  else if (medium.kind === 'fs') snippets = fileSystemSnippets(medium)
  if (medium.kind === 'db' || bucket) {
    /** @type {{processes?: Array<{answering?: boolean, redis?: string, s3?: string}>}} */
    const { processes = [] } = await call('ClusterService/GetStatus', {}, signal)
    const [protocol, flag, make] = bucket ? ['S3', /** @type {const} */ ('s3'), bucketSnippets] : ['Redis', /** @type {const} */ ('redis'), databaseSnippets]
    const address = processes.find(process => process.answering)?.[flag]
    if (address) snippets.unshift(...make(medium, address))
    else element.append(h('p', { class: 'soft' }, `This server does not listen for ${protocol} clients. Start it with --${flag} HOST:PORT.`))
  }
  for (const [title, ...lines] of [...signInSnippets(medium), ...snippets]) {
    if (lines.length > 0) element.append(h('h3', {}, title), ...lines.map(command))
  }
}
