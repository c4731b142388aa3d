// Calls the server: the control API as JSON, and plain HTTP for files and logins.
// In the API's JSON, 64-bit numbers are strings, and fields with their zero value are absent.
import { currentSession, sessionEnded } from './session.js'

/** An error that is meant for the user: the server's refusal, or bad input. */
export class UserError extends Error {
  /**
   * @param {string} message
   * @param {{code?: string, hint?: string, status?: number, loss?: string, lossItems?: string[]}} [details]
   */
  constructor(message, { code = '', hint = '', status = 0, loss = '', lossItems = [] } = {}) {
    super(message)
    this.code = code // An example is NOT_EXIST.
    this.hint = hint
    this.status = status
    this.loss = loss // The call would do this, and needs a confirmation.
    this.lossItems = lossItems
  }
}

/** @returns {UserError} */
export function unreachable() {
  return new UserError('The server does not answer.', { code: 'UNREACHABLE' })
}

/**
 * Reads the error in a response of the control API or of the file gateway.
 * @param {number} status
 * @param {string} text the body
 * @param {string} [sent] the request's authorization. The user may have logged in again since.
 * @returns {UserError}
 */
export function responseError(status, text, sent) {
  if (status === 401 && sent === authorization()) window.dispatchEvent(new Event(sessionEnded))
  try {
    const body = JSON.parse(text)
    const { code, hint, loss, lossItems } = body.error ?? body.details?.[0]?.debug ?? body
    const message = (body.error?.message ?? body.message).replace(/: invalid argument$/, '')
    return new UserError(message, { code, hint, status, loss, lossItems })
  } catch {
    return new UserError(text.trim().slice(0, 200) || `HTTP status ${status}`, { status })
  }
}

/** @returns {string} the value of the header Authorization */
export function authorization() {
  return 'Bearer ' + (currentSession()?.token ?? '')
}

/**
 * Waits for the network, whose failures browsers report as a TypeError.
 * @template T
 * @param {Promise<T>} transfer
 * @returns {Promise<T>}
 */
function overNetwork(transfer) {
  return transfer.catch(error => {
    throw error instanceof TypeError ? unreachable() : error
  })
}

/**
 * Makes an HTTP request, and throws unless it succeeds.
 * @param {string} method
 * @param {string} url
 * @param {{body?: BodyInit, headers?: Record<string, string>, signal?: AbortSignal}} [options]
 * @returns {Promise<Response>}
 */
export async function request(method, url, { body, headers, signal } = {}) {
  const options = { method, body, signal, headers: { Authorization: authorization(), ...headers } }
  const response = await overNetwork(fetch(url, options))
  if (!response.ok) throw responseError(response.status, await overNetwork(response.text()), options.headers.Authorization)
  return response
}

/**
 * Sends a request with the given further headers. If the server wants a confirmation, it asks the user, and throws if they decline.
 * @param {(headers: Record<string, string>) => Promise<Response>} send
 * @returns {Promise<Response>}
 */
export function confirming(send) {
  return send({}).catch(async error => {
    if (!(error instanceof UserError) || !error.loss) throw error
    const { confirmLoss } = await import('./confirm.js') // Dialogs import this module.
    if (!await confirmLoss(error.loss, error.lossItems)) throw new UserError('Nothing was changed.')
    return send({ 'Atoll-Confirm': 'true' })
  })
}

/**
 * Makes a call of the control API, and asks for a confirmation if the server wants one.
 * @param {string} procedure such as "VolumeService/GetVolume"
 * @param {object} [message]
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>}
 */
export async function call(procedure, message = {}, signal) {
  const response = await confirming(headers =>
    request('POST', '/atoll.v1.' + procedure, { body: JSON.stringify(message), headers: { 'Content-Type': 'application/json', ...headers }, signal }))
  return overNetwork(response.json())
}

/**
 * Yields the pages of a listing call that has `after` and `next`.
 * @param {string} procedure
 * @param {object} message
 * @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<any>}
 */
export async function* pagesOf(procedure, message, signal) {
  let after = ''
  do {
    const page = await call(procedure, { ...message, after, limit: 1000 }, signal)
    yield page
    after = page.next
  } while (after)
}

/**
 * Yields the body of a response as it arrives. Leaving the loop ends the request.
 * @param {Response} response
 * @returns {AsyncGenerator<Uint8Array>}
 */
export async function* chunksOf(response) {
  if (!response.body) return
  const reader = response.body.getReader()
  try {
    for (;;) {
      const { value, done } = await overNetwork(reader.read())
      if (done) return
      yield value
    }
  } finally {
    reader.cancel().catch(() => {}) // This fails only with the error that was thrown above.
  }
}

// Connect frames a streamed message with one byte of flags and four of length.
const frameHeader = 5
const endOfStream = 2

/**
 * Makes a streaming call, and passes each message on.
 * @param {string} procedure
 * @param {object} message
 * @param {(message: any) => void} receive
 * @param {AbortSignal} [signal]
 * @returns {Promise<void>}
 */
export async function stream(procedure, message, receive, signal) {
  const json = new TextEncoder().encode(JSON.stringify(message))
  const body = new Uint8Array(frameHeader + json.length)
  new DataView(body.buffer).setUint32(1, json.length)
  body.set(json, frameHeader)
  const headers = { 'Content-Type': 'application/connect+json' }
  const response = await request('POST', '/atoll.v1.' + procedure, { body, headers, signal })

  const decoder = new TextDecoder()
  let pending = new Uint8Array(0)
  for await (const chunk of chunksOf(response)) {
    const joined = new Uint8Array(pending.length + chunk.length)
    joined.set(pending)
    joined.set(chunk, pending.length)
    pending = joined
    while (pending.length >= frameHeader) {
      const end = frameHeader + new DataView(pending.buffer, pending.byteOffset).getUint32(1)
      if (pending.length < end) break
      const content = JSON.parse(decoder.decode(pending.subarray(frameHeader, end)) || '{}')
      if (pending[0] & endOfStream) {
        if (content.error) throw responseError(response.status, JSON.stringify(content.error))
        return
      }
      receive(content)
      pending = pending.subarray(end)
    }
  }
  throw unreachable()
}
