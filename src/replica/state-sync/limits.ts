/** Limits of copying the whole state. */
import type { LimitTable } from '#lib/limit.ts'

export const copyingLimits = {
  copyPageBytesMax: {
    value: 256 << 10,
    unit: 'bytes',
    what: 'accounts, slots or codes that one request asks of a peer port',
    over: 'the next request goes on there',
  },
  copyContractsMax: {
    value: 512,
    unit: 'accounts',
    what: 'contracts whose slots one request asks of a peer port',
    over: 'the next request goes on there',
  },
  copySurveyedMax: {
    value: 1_024,
    unit: 'accounts',
    what: 'busy contracts whose size is asked ahead, for the estimate',
    over: 'others count as average ones',
  },
  copyCodesMax: {
    value: 64,
    unit: 'values',
    what: 'codes in one request to a peer port or a member',
    over: 'the next request asks for the rest',
  },
  copyPeerTimeMaxMs: {
    value: 30_000,
    unit: 'ms',
    what: 'a handshake with a peer port, or one request to it',
    over: 'the connection ends and is opened again',
  },
  copyGivenPacksMax: {
    value: 128, // 240 KB
    unit: 'rows',
    what: 'packs of the copy in one answer to a member',
    over: 'the next request goes on there',
  },
  copyGivenRowsMax: {
    value: 4_096,
    unit: 'rows',
    what: 'changed accounts and slots in one answer to a member',
    over: 'the next request goes on there',
  },
  copyOverlayRowsMax: {
    value: 16_384,
    unit: 'rows',
    what: "changed accounts and slots that are merged into one range of a member's copy",
    over: 'the range ends there',
  },
  copyRetryTimeMaxMs: {
    value: 35_000, // geth refuses a public address for 30 s after its last attempt
    unit: 'ms',
    what: 'pause after a failed attempt to copy; it doubles from 250 ms on',
    over: 'it stays so long',
  },
  gapAheadBlocksMax: {
    value: 128,
    unit: 'blocks',
    what: 'blocks that a master may execute on the state of a replica before that replica has applied them',
    over: 'the master waits',
  },
} as const satisfies LimitTable
