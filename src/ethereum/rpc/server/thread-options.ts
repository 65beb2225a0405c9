/** The option that sets the number of threads of a JSON-RPC server. */
import type { OptionTable } from '#base/lib/options.ts'

export const threadOptions = {
  rpcThreads: {
    flag: 'rpc-threads',
    type: 'integer',
    default: '0',
    min: 0,
    max: 64,
    group: 'JSON-RPC',
    help: 'Number of threads that serve requests; 0 uses one for each core but one, at most 16',
  },
} as const satisfies OptionTable
