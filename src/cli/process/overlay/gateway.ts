/** A gateway as a member. It finds replicas and masters, and tells what its users ask for. */
import type { Home } from '#cli/process/life/home.ts'
import { createDirectory, type Directory } from '#ports/directory.ts'
import type { Gateway } from '#roles/gateway/gateway.ts'
import { directoryIn } from '#roles/member/facts/services.ts'
import { trendOf } from '#roles/member/facts/trending.ts'
import type { Member } from '#roles/member/member.ts'

const TREND_EVERY_MS = 10_000

export function followDirectory(member: Member): Directory {
  const directory = createDirectory({ replica: [], master: [] })
  let before = ''
  member.watch(() => {
    const members = directoryIn(member.knowledge)
    const now = JSON.stringify(members)
    if (now !== before) directory.set(members)
    before = now
  })
  return directory
}

export function tellTrends(member: Member, gateway: Gateway, { clock, scope }: Home): void {
  scope.spawn('tell what users ask for', async (signal) => {
    for (; ; await clock.sleep(TREND_EVERY_MS, signal))
      member.knowledge.tell('trend', trendOf(gateway.takeTopics()))
  })
}
