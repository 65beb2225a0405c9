import test from 'node:test'
import { needs } from '#test/support/needs.ts'
import { sized } from '#test/support/size.ts'
import { playIndependence } from './living/independence.ts'

test('a cluster beside a living geth becomes independent of it', needs('geth'), (t) =>
  playIndependence(
    { accounts: sized(4_000, 10_000), kills: 1, requests: sized(200, 400), findsBy: 'overlay' },
    async (name, scene) => t.diagnostic(`${name}: ${await scene()}`),
  ),
)
