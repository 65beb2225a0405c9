/** Limits on genesis files. */
import type { LimitTable } from '#base/lib/limit.ts'

const ATTACH_INSTEAD = 'the process refuses to start; attach to a running node without --genesis instead'

export const genesisLimits = {
  genesisBytesMax: { value: 256 << 20, unit: 'bytes', what: 'Size of a genesis file', over: ATTACH_INSTEAD },
  genesisEntriesMax: {
    value: 2_000_000,
    unit: 'values',
    what: 'Accounts and storage slots in a genesis file',
    over: ATTACH_INSTEAD,
  },
} as const satisfies LimitTable
