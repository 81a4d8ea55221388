/** Tests the releases between the oldest and the latest together with this version. */

import { commitsOfPastReleases } from '../../simulations/chaos/earlier-version.ts'
import { testReleases } from './release-tests.ts'

testReleases('between', commitsOfPastReleases.slice(1, -1))
