/** A connection to a node's P2P port that leaves its list of trusted peers unchanged. */
import { randomBytes } from 'node:crypto'
import { clientHostOf } from '#service/runtime/client-address.ts'
import { createPeerDialer } from '#ethereum/devp2p/rlpx/dialer.ts'
import { KeccakStream } from '#ethereum/revm/keccak-stream.ts'
import type { Clock } from '#base/io/clock.ts'
import { silent } from '#base/io/logger.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { ClientPeer } from '#master/client/client-peer.ts'

/** The response that stands in for that of `admin_addTrustedPeer`, which is never sent to the node. */
const NOT_SENT = { error: { code: CODE.server, message: 'only a master makes this call' } }

/**
 * Creates the peer connection that a master would use, but without calling `admin_addTrustedPeer`. It does
 * not repeat a failed dial, because Nethermind accepts only one connection from an address in five minutes.
 *
 * @param signal closes the connection
 */
export function createReadOnlyPeer(
  client: ExecutionClient,
  { url, clock }: { url: string; clock: Clock },
  signal: AbortSignal,
): ClientPeer {
  const readOnly: ExecutionClient = {
    ...client,
    request: async (method, params) =>
      method === 'admin_addTrustedPeer' ? NOT_SENT : client.request(method, params),
  }

  const dialer = createPeerDialer(randomBytes(32), () => new KeccakStream())
  return new ClientPeer(
    readOnly,
    { clock, log: silent, peer: { dialer, clientHost: clientHostOf(url), dialsOnce: true } },
    signal,
  )
}
