/** Attributes decoding errors to the node, in whichever thread a block is decoded. */
import { Fault, messageOf } from '#base/lib/fault.ts'

/** Runs a decoder on the node's response for a block. @throws Fault master/client-bad-response */
export function decodeResponse<T>(block: string, decoder: () => T): T {
  try {
    return decoder()
  } catch (cause) {
    throw cause instanceof Fault ? badResponse(block, cause) : cause
  }
}

/** Wraps the fault of a decoder in master/client-bad-response. */
export function badResponse(block: string, cause: Fault): Fault {
  const message = `cannot decode block ${block} from node: ${messageOf(cause)}`
  return new Fault('master/client-bad-response', message, { block }, { cause })
}
