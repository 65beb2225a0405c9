import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { GossipReport } from '#cluster/gossip/inspect.ts'
import { reportText } from './report-text.ts'

test('reportText describes the settings in words, and lists names in the avoid setting that match no replica or master', () => {
  const common = { health: 'alive', hasResponded: true, silentSeconds: 0, gossip: 'unix:a' }
  const textWith = (avoid: string): string =>
    reportText({
      members: [
        { ...common, name: 'r1', role: 'replica', link: 'unix:b' },
        { ...common, name: 'g1', role: 'gateway' },
      ],
      replicas: {},
      holders: [],
      snapshots: [],
      settings: { avoid, votes: '3', 'forget-seconds': '900' },
      trending: { methods: [], contracts: [], distinctContracts: { value: 0, error: 0 } },
    } as unknown as GossipReport)
  assert.match(textWith('r1, r11,g1'), /unknown names in avoid +r11, g1$/)
  assert.doesNotMatch(textWith(' r1 '), /unknown names/)
  assert.doesNotMatch(textWith(''), /avoid|=/)
  assert.match(
    textWith('r1'),
    /^failing after +3 members cannot reach one.*\n.* 900 s of silence.*\navoided +r1$/m,
  )
})
