/** Decodes the block that a caller passes to debug_traceBlock. */
import { blockFromRlp, type SenderlessBlock } from '#ethereum/chain/block/block-rlp.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { Fault } from '#base/lib/fault.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'

/**
 * Decodes a block that has a parent.
 *
 * @throws RpcFailure
 */
export function tracedBlock(rlp: Uint8Array): SenderlessBlock {
  const block = decodedBlock(rlp)
  if (block.header.number === 0) throw failed('server', 'genesis is not traceable')
  return block
}

function decodedBlock(rlp: Uint8Array): SenderlessBlock {
  try {
    const item = decodeRlp(rlp)
    if (!(item instanceof Uint8Array)) return blockFromRlp(item)
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    throw failed('server', `could not decode block: ${error.message}`)
  }
  throw failed('server', 'could not decode block: rlp: expected input list for types.extblock')
}
