/** `drover feed verify` validates every record of a feed. */
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { resolveChainId, feedOpener, feedOptions } from '#service/runtime/feed.ts'
import { Fault } from '#base/lib/fault.ts'
import { defineCommand } from '#cli/command.ts'
import { oneFeedOptions } from '#service/options/roles/feed.ts'
import { readAll } from '#service/feed/read-all.ts'
import { createVerifier } from '#service/feed/verifier.ts'

export const feedVerifyCommand = defineCommand({
  name: 'feed verify',
  description:
    'Recomputes the digests, roots and state changes of every block, and stops at the first invalid record.',
  examples: ['drover feed verify --feed 127.0.0.1:8650'],
  options: { ...oneFeedOptions, ...feedOptions },
  async run({ values }) {
    installPrebuiltWasm()
    const open = feedOpener(values.feed, values, { chainId: resolveChainId(values), mayCreate: false })
    const log = await open()
    const verifier = createVerifier()

    const { first: oldest } = await log.bounds()
    if (oldest > 0)
      throw new Fault(
        'feed/too-old',
        `cannot verify a trimmed feed: it starts at position ${oldest}, but fork choice must be replayed from the first record. Run drover feed inspect --summary to see what remains`,
        { first: oldest },
      )

    const { first, next } = await readAll(log, 'records', verifier.verify)
    await log.close()
    process.stdout.write(
      `records ${first} to ${next - 1} are valid: ${verifier.frames()} frames, head ${verifier.head()}\n`,
    )
  },
})
