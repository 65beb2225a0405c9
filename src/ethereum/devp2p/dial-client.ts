/** Dials the P2P port of a master's node, which may be at its peer limit or advertise an unreachable host. */
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { PeerAddress } from '#base/io/net/peer.ts'
import { dialCandidates, parseEnode } from './enode.ts'

interface Steps<T> {
  dial(address: PeerAddress): Promise<T>
  /** Makes the node trust the dialer's key. It is called if the node is at its peer limit. */
  admit(): Promise<unknown>
}

/**
 * Dials a node at `nearHost`, and if that turns out to be the wrong host, at the host in its enode URL.
 * `nearHost` is the host of the node's master or of its RPC endpoint. If the node is at its peer limit, this
 * function calls `admit` and dials once more.
 *
 * @throws Fault peer/address, and the errors of `dial` and `admit`
 */
export async function dialClient<T>(enode: string, nearHost: string, { dial, admit }: Steps<T>): Promise<T> {
  const dialWithAdmission = (address: PeerAddress): Promise<T> =>
    dial(address).catch(async (error: unknown) => {
      if (faultCode(error) !== 'peer/full') throw error
      await admit()
      return dial(address)
    })

  const [near, advertised] = dialCandidates(parseEnode(enode), nearHost)
  return dialWithAdmission(near).catch((error: unknown) => {
    const isWrongHost = faultCode(error) === 'peer/lost' || faultCode(error) === 'peer/protocol'
    if (advertised === undefined || !isWrongHost) throw error

    return dialWithAdmission(advertised).catch((second: unknown) => {
      if (faultCode(second) !== 'peer/lost') throw second
      throw new Fault('peer/lost', `${messageOf(error)}; ${messageOf(second)}`)
    })
  })
}
