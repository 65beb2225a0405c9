/** Checks which change sources a node offers, without changing its list of peers. */
import { randomBytes } from 'node:crypto'
import { clientHostOf } from '#runtime/client-address.ts'
import { createPeerDialer } from '#devp2p/rlpx/dialer.ts'
import { KeccakStream } from '#wasm/keccak-stream.ts'
import type { Clock } from '#io/clock.ts'
import { silent } from '#io/logger.ts'
import { CODE } from '#rpc/errors.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import type { ClientProfile } from '#master/profile/profile.ts'
import { probeChangeSources } from '#master/source/change-sources.ts'

const NOT_SENT = { error: { code: CODE.server, message: 'only a master makes this call' } }

/** Works like `probeChangeSources`. */
export function checkChangeSources(
  client: ExecutionClient,
  {
    url,
    profile,
    ...deps
  }: { url: string; profile: ClientProfile; heavy: ExecutionClient | undefined; clock: Clock },
): ReturnType<typeof probeChangeSources> {
  const readOnly: ExecutionClient = {
    ...client,
    request: async (method, params) =>
      method === 'admin_addTrustedPeer' ? NOT_SENT : client.request(method, params),
  }
  const dialer = createPeerDialer(randomBytes(32), () => new KeccakStream())
  const peer = { dialer, clientHost: clientHostOf(url) }
  return probeChangeSources(readOnly, { ...deps, peer, profile: { now: () => profile }, log: silent })
}
