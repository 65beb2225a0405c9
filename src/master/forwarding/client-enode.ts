/**
 * Serves the enode of this master's execution client to a replica that runs state sync, and adds that replica
 * as a trusted peer on request.
 */
import { jsonObject } from '#chain/codec/json-fields.ts'
import type { Exchange } from '#net/exchange.ts'
import { toHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { createStateResponder } from '#link/codec/state-sync.ts'

export function serveClientEnode(client: Pick<ExecutionClient, 'request'>, log: Logger): Exchange {
  const call = async (method: string, ...params: string[]): Promise<unknown> => {
    const outcome = await client.request(method, params)
    if ('result' in outcome) return outcome.result
    throw new Fault(
      'master/client-error',
      `the execution client rejected ${method} (${outcome.error.message}): connect the master over IPC, or start the replica with --state-sync-enode enode://…`,
    )
  }
  return createStateResponder({
    enode: async () => ({ enode: String(jsonObject(await call('admin_nodeInfo'), 'node info')['enode']) }),
    async admit({ id }) {
      const enode = `enode://${toHex(id).slice(2)}`
      await call('admin_addTrustedPeer', enode)
      log.info(
        'execution client has no free peer slot; added the syncing replica as a trusted peer until the client restarts',
        {
          enode,
        },
      )
      return {}
    },
  })
}
