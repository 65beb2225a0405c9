/** A master as a member. It names cluster, feed and genesis, and finds the replicas that have the whole state. */
import { existsSync, readFileSync } from 'node:fs'
import { join as joinPath } from 'node:path'
import type { Home } from '#cli/process/life/home.ts'
import { utf8 } from '#kernel/bytes.ts'
import { messageOf } from '#kernel/fault.ts'
import { createDisk } from '#platform/disk/disk.ts'
import type { Follower } from '#roles/master/follower.ts'
import type { MasterOptions } from '#roles/master/options.ts'
import { linksOf, stateGivers } from '#roles/member/facts/services.ts'
import type { Member } from '#roles/member/member.ts'
import type { Join } from './join.ts'

/**
 * The givers that were seen last. When a whole cluster starts again, a master may meet a gap before any replica is up.
 * It must then wait, because every replica would lose its copy if the feed skipped the gap.
 */
const GIVERS_FILE = 'state-givers.txt'
/** A new master waits so long for the overlay before it believes that no replica has the state. */
const PATIENCE_MS = 10_000
const LOOK_EVERY_MS = 250

export function masterMember(options: MasterOptions, join: Join, { clock, log, scope }: Home) {
  const path = joinPath(options.dataPath, GIVERS_FILE)
  let givers = existsSync(path) ? readFileSync(path, 'utf8').split('\n').filter(Boolean) : []
  let member: Member | undefined
  let joinedMs = clock.nowMs()
  const giversNow = (): string[] => {
    const found = member === undefined ? [] : linksOf(stateGivers(member.knowledge), member.knowledge)
    return found.length > 0 ? found : givers
  }
  const remember = async (): Promise<void> => {
    const found = giversNow().toSorted()
    if (found.join() === givers.join()) return
    givers = found
    await createDisk(options.dataPath)
      .replace(GIVERS_FILE, utf8(found.join('\n')))
      .catch((thrown: unknown) =>
        log.warn('the givers of state cannot be noted', { error: messageOf(thrown) }),
      )
  }
  return {
    /** Link addresses. */
    async findGivers(): Promise<readonly string[]> {
      while (giversNow().length === 0 && clock.nowMs() - joinedMs < PATIENCE_MS)
        await clock.sleep(LOOK_EVERY_MS, scope.signal)
      return giversNow()
    },
    /** Joins only when the feed has told the cluster, so that a foreign overlay refuses this master. */
    async run(standing: Follower['standing'], signal: AbortSignal): Promise<void> {
      while (standing.now() === undefined) await clock.sleep(LOOK_EVERY_MS / 5, signal)
      const { cluster, chainId, generation } = await standing.joined
      const { id: name, link, feed: address, genesisPath } = options
      const card = { name, role: 'master', cluster, link, isForDevelopment: standing.now()?.isForDevelopment }
      joinedMs = clock.nowMs()
      member = await join(card, () => ({ head: standing.now()?.clientNumber, generation }))
      // First the genesis: a feed without one means that it began beside a living client.
      if (genesisPath !== undefined) member.offerGenesis(readFileSync(genesisPath, 'utf8'))
      member.announce({ feed: { address, chainId: Number(chainId) } })
      for (; ; await clock.sleep(4 * LOOK_EVERY_MS, signal)) await remember()
    },
  }
}
