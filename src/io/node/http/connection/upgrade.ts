/** Protocol upgrades: the head of the 101 response, and the socket that the new owner receives. */
import type { Socket } from 'node:net'
import type { RequestHead } from '#io/node/http/message/request-head.ts'
import { type HttpUpgrade, offersUpgrade } from '#io/net/http.ts'
import type { UpgradedSocket } from '#io/net/upgraded-socket.ts'
import type { ResponseWriter } from './response-writer.ts'

/**
 * Renders the 101 response head. Returns undefined if the request does not offer the protocol or a header is
 * invalid.
 */
export function upgradeHead(
  { headers, protocol }: HttpUpgrade,
  head: RequestHead,
  writer: ResponseWriter,
): string | undefined {
  if (!offersUpgrade(head, protocol)) return undefined
  return writer.renderHead({ status: 101, headers: { ...headers, upgrade: protocol } }, undefined, 'upgrade')
}

export function upgradedSocket(
  socket: Socket,
  connection: Pick<UpgradedSocket, 'remote' | 'end' | 'cut'> & { readonly unreadBytes: number },
  write: UpgradedSocket['write'],
): UpgradedSocket {
  return {
    remote: connection.remote,
    write,
    unreadBytes: () => connection.unreadBytes,
    pause: () => void socket.pause(),
    resume: () => void socket.resume(),
    end: () => connection.end(),
    cut: () => connection.cut(),
  }
}
