/** What a new generation of a cluster file takes over from the previous one. */
import { readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { generationPath } from '#service/options/datadir.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { CHECKPOINT_FILE, decodeCheckpoint } from '#master/publish/checkpoint.ts'

/** Returns the format of `trace_*` in the previous generation, if this master can still read its checkpoint. */
export function previousTraceFormat(dataPath: string, generation: number): TraceFormat | undefined {
  const path = join(generationPath(dirname(dataPath), generation - 1), CHECKPOINT_FILE)
  const checkpoint = ifPossible(() => decodeCheckpoint(readFileSync(path)))
  const body = checkpoint && decodeRecord(fromHex(checkpoint.state.generation)).body
  return body?.kind === 'generation' ? (body.settings.traceFormat ?? 'reth') : undefined
}
