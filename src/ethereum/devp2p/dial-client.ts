/** Dials the P2P port of a master's node, which may refuse an untrusted peer or advertise an unreachable host. */
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { PeerAddress } from '#base/io/net/peer.ts'
import { dialCandidates, parseEnode } from './enode.ts'

/** The advice for a node that accepts a connection, and closes it during the handshake. */
export const CHECK_FILTERS =
  "check the node's filters of addresses, such as geth's --netrestrict, or start Nethermind with --Network.FilterPeersByRecentIp false"

interface Steps<T> {
  dial(address: PeerAddress): Promise<T>
  /** Makes the node trust the dialer's key. It is called if the node has refused the connection. */
  admit(refusal: Refusal): Promise<unknown>
}

/** A node's refusal of a connection that it may accept from a trusted peer. */
export interface Refusal {
  /** True if it is at its peer limit. Otherwise it has closed the connection without giving a reason. */
  readonly isFull: boolean
  /** The IP address from which the connection was made. */
  readonly localHost: string | undefined
}

/**
 * Dials a node at `nearHost`, and if that turns out to be the wrong host, at the host in its enode URL.
 * `nearHost` is the host of the node's master or of its RPC endpoint. If the node refuses the connection, this
 * function calls `admit` and dials once more.
 *
 * @throws Fault peer/address, and the errors of `dial` and `admit`
 */
export async function dialClient<T>(enode: string, nearHost: string, { dial, admit }: Steps<T>): Promise<T> {
  const dialWithAdmission = (address: PeerAddress): Promise<T> =>
    dial(address).catch(async (error: unknown) => {
      const refusal = refusalIn(error)
      if (refusal === undefined) throw error

      // Keep the first error unless the node is full, because a wrong host also closes the connection.
      await admit(refusal).catch((failure: unknown) => {
        throw refusal.isFull || !(failure instanceof Fault) ? failure : error
      })
      return dial(address)
    })

  const [near, advertised] = dialCandidates(parseEnode(enode), nearHost)
  return dialWithAdmission(near).catch((error: unknown) => {
    const isWrongHost = faultCode(error) === 'peer/lost' || faultCode(error) === 'peer/protocol'
    if (advertised === undefined || !isWrongHost) throw error

    return dialWithAdmission(advertised).catch((second: unknown) => {
      if (!(second instanceof Fault) || second.code !== 'peer/lost') throw second
      const detail = { ...(error as Fault).detail, ...second.detail }
      throw new Fault('peer/lost', `${messageOf(error)}; ${second.message}`, detail)
    })
  })
}

/** Returns the refusal that the error of a dial shows, or undefined if the dial has failed for another reason. */
export function refusalIn(error: unknown): Refusal | undefined {
  if (!(error instanceof Fault)) return undefined

  const isFull = error.code === 'peer/full'
  const localHost = error.detail['localHost'] as string | undefined
  return isFull || localHost !== undefined ? { isFull, localHost } : undefined
}
