/**
 * Reads what a node claims to retain (`eth_capabilities`). The method is optional, and a claim is
 * not a measurement: a node reports its configuration, also for blocks from before it was synced.
 */
import { jsonNumber, jsonObject, type JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { Fault } from '#base/lib/fault.ts'
import { RESOURCES, type Resource } from '#cluster/link/codec/master-status.ts'
import type { Retention } from './profile.ts'

/**
 * The retention that the node claims for each resource (a kind of data, such as state, blocks or receipts). A
 * resource is absent if the node reports it as disabled, or in a form that cannot be read.
 */
export type Claims = Readonly<Partial<Record<Resource, Retention>>>

/** Decodes the result of `eth_capabilities`. Any other value yields no claims. */
export function claimsFromJson(result: unknown): Claims {
  const claims: Partial<Record<Resource, Retention>> = {}
  for (const resource of RESOURCES) {
    try {
      const json = jsonObject(result, 'capabilities')
      claims[resource] = claimFromJson(jsonObject(json[resource], resource), json['head'])
    } catch (error) {
      if (!(error instanceof Fault)) throw error
    }
  }
  return claims
}

function claimFromJson({ oldestBlock, deleteStrategy }: JsonObject, head: unknown): Retention {
  const oldest = jsonNumber(oldestBlock, 'oldestBlock')
  const blocks = jsonObject(deleteStrategy ?? {}, 'deleteStrategy')['retentionBlocks']
  if (blocks === undefined) return { kind: 'offered', oldest }

  const retained = jsonNumber(blocks, 'retentionBlocks')
  // Compute the window, which is the number of blocks that the node keeps below its head. It is one less than
  // `retentionBlocks` if the oldest block shows that this node counts the head too. Nodes differ in that.
  const depth = jsonNumber(jsonObject(head, 'head')['number'], 'number') - oldest
  const countsHead = oldest > 0 && depth === retained - 1
  return { kind: 'offered', oldest, window: countsHead ? depth : retained }
}
