/**
 * geth's default tracer, the struct logger (eth/tracers/logger): logs each instruction with the stack before
 * it.
 */
import type { StepOptions } from '#ethereum/rpc/decode/trace-config.ts'
import { SPEC } from '#ethereum/revm/evm-values.ts'
import type { Tracer, TracerDeps } from './tracer.ts'

/**
 * Creates the struct logger. The EVM emits the steps as JSON during execution, and they are copied into the
 * result unchanged, so `structLogs` comes first.
 */
export function createStructLogger(options: StepOptions, { traced, out }: TracerDeps): Tracer {
  out.text('{"structLogs":[')
  return {
    watcher: {
      steps: {
        hasStack: options.disableStack !== true,
        hasMemory: options.enableMemory === true,
        hasStorage: options.disableStorage !== true,
        hasReturnData: options.enableReturnData === true,
        textBytesMax: options.limit ?? 0,
        text: (piece) => void out.raw(piece),
      },
    },
    write({ gasUsed, settlement: { regular, state, refund }, isFailed, output }) {
      out.text(`],"gas":${gasUsed},"failed":${isFailed},"returnValue":`).hex(output)
      if (traced.spec >= SPEC.amsterdam)
        out.text(`,"regularGasUsed":${regular},"stateGasUsed":${state},"gasRefund":${refund}`)
      out.text('}')
    },
  }
}
