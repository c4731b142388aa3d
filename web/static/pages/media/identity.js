// Calls name a medium, and a rename or a swap of databases can give its name to another one.
import { call, UserError } from '../../lib/api.js'

/**
 * Throws unless the name still means the medium that the user was shown. It precedes every call
 * that destroys something.
 * @param {{id: string, name: string}} shown
 * @returns {Promise<void>}
 */
export async function confirmIdentity({ id, name }) {
  const current = await call('VolumeService/GetVolume', { name })
  if (current.id !== id) throw new UserError(`${name} is another medium now. Nothing was changed.`)
}
