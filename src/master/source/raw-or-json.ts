/**
 * Falls back from a raw block to its JSON. Only the header of a raw block is checked when it is fetched. A client or
 * fork that encodes the body in another way must not stop a master that could follow it by JSON.
 */
import { Fault, faultCode } from '#lib/fault.ts'
import { createProblemLog, type Logger } from '#io/logger.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchBlock } from '#master/client/fetch.ts'
import type { ExecutionInput } from '#master/execute/messages.ts'

/**
 * Executes a block. If it is raw, and is rejected or cannot be decoded, executes its JSON instead. Returns the last
 * input with its outcome.
 *
 * @throws the errors of `execute` and `fetchBlock`
 */
export type ExecuteRawOrJson = <T extends object>(
  input: ExecutionInput,
  execute: (input: ExecutionInput) => Promise<T>,
) => Promise<{ readonly input: ExecutionInput; readonly outcome: T }>

export function rawOrJson(client: ExecutionClient, log: Logger): ExecuteRawOrJson {
  const wrongRaw = createProblemLog(log, {
    message: 'raw block from execution client is invalid; using its JSON',
    resolved: 'raw blocks from execution client are valid again',
  })
  return async (given, execute) => {
    if (!('rlp' in given.block)) return { input: given, outcome: await execute(given) }
    try {
      const outcome = await execute(given)
      if ('frame' in outcome) wrongRaw.resolved()
      if (!('rejection' in outcome)) return { input: given, outcome }
    } catch (error) {
      if (faultCode(error) !== 'master/client-bad-response') throw error
    }
    const { hash, number } = given.block.header
    const block = await fetchBlock(client, hash)
    if (block === undefined) throw droppedBlock(number)
    const input = { ...given, block }
    const outcome = await execute(input)
    if ('frame' in outcome) wrongRaw.report({ block: number })
    return { input, outcome }
  }
}

/** Creates the fault for a block that the client no longer serves when it is requested again. */
export function droppedBlock(number: number): Fault {
  return new Fault('master/client-error', `the execution client has dropped block ${number}`)
}
