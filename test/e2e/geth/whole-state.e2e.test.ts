import test from 'node:test'
import { needs } from '#test/support/needs.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { playIndependence } from './attached/independence.ts'

test(
  'a cluster beside a living geth becomes independent of it',
  { ...needs('geth'), ...FULL_SIZE_ONLY },
  (t) =>
    playIndependence({ accounts: 10_000, kills: 1, requests: 400, findsBy: 'overlay' }, async (name, scene) =>
      t.diagnostic(`${name}: ${await scene()}`),
    ),
)
