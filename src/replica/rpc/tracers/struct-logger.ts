/** geth's default tracer (eth/tracers/logger): each instruction, with the stack before it. */
import type { StepOptions } from '#rpc/decode/trace-config.ts'
import type { Tracer, TracerParts } from './tracer.ts'

/** The core makes the text of the steps, and it goes into the answer as it is. So the steps come first there. */
export function createStructLogger(options: StepOptions, { budget, out }: TracerParts): Tracer {
  out.text('{"structLogs":[')
  return {
    watcher: {
      steps: {
        hasStack: options.disableStack !== true,
        hasMemory: options.enableMemory === true,
        hasStorage: options.disableStorage !== true,
        hasReturnData: options.enableReturnData === true,
        textBytesMax: options.limit ?? 0,
        text(piece) {
          out.raw(piece)
          budget.wrote(piece.length)
        },
      },
    },
    write({ gasUsed, isFailed, output }) {
      out.text(`],"gas":${gasUsed},"failed":${isFailed},"returnValue":`).hex(output).text('}')
    },
  }
}
