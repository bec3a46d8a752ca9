"""How many partitions clients may make and delete (`controller_mutation_rate`, KIP-599).

Owns a token bucket for each allowance. The deciders of topics take from it: who finds it in debt is refused with
THROTTLING_QUOTA_EXCEEDED or, in versions that do not know it, served all the same; either way the answer says how long
to wait.

Held to it is what brokers pass on for clients. What brokers want themselves (internal topics, and those made because
somebody asked about them) is not.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.decision import ApiError
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.security.quotas.limits import Limit, Limits, Share
from blumfeld.security.quotas.meters import Meters
from blumfeld.security.quotas.rates import MS, TokenBucket, Window

if TYPE_CHECKING:
    from blumfeld.cluster.controller.context import ControllerContext
    from blumfeld.cluster.controller.settings import ControllerSettings
    from blumfeld.cluster.metadata.security import QuotaEntity

KIND: Final = "controller_mutation_rate"
REFUSED_FROM: Final = {ApiKey.CREATE_TOPICS: 6, ApiKey.DELETE_TOPICS: 5, ApiKey.CREATE_PARTITIONS: 3}
"""The first versions that know the error."""


class Permits:
    """What one request may still do."""

    __slots__ = ("_bucket", "_may_refuse", "_now_ms", "_rate", "throttle_ms")

    def __init__(self, bucket: TokenBucket, rate: float, now_ms: int, *, may_refuse: bool) -> None:
        self._bucket = bucket
        self._rate = rate
        self._now_ms = now_ms
        self._may_refuse = may_refuse
        self.throttle_ms = 0
        """How long the client has to wait."""

    def take(self, partitions: int) -> ApiError | None:
        """Make or delete so many; or why not."""
        if self._may_refuse:
            self.throttle_ms = self._bucket.throttle_ms(self._rate, self._now_ms)
            if self.throttle_ms:
                return ApiError.of(ErrorCode.THROTTLING_QUOTA_EXCEEDED)
        self._bucket.record(partitions, self._rate, self._now_ms)
        if not self._may_refuse:
            self.throttle_ms = self._bucket.throttle_ms(self._rate, self._now_ms)
        return None


class MutationQuotas:
    """The quotas of one active controller's clients."""

    def __init__(self, settings: ControllerSettings) -> None:
        window = Window(settings.mutation_samples, settings.mutation_sample_s * MS)
        self._buckets: Meters[Share, TokenBucket] = Meters(lambda: TokenBucket(window))
        self._quotas: Mapping[QuotaEntity, Mapping[str, float]] = {}
        self._limits = Limits(KIND, {})

    def permits(
        self,
        key: ApiKey,
        context: ControllerContext,
        quotas: Mapping[QuotaEntity, Mapping[str, float]],
        now: float,
    ) -> Permits | None:
        """What a request may do; None: as much as it likes."""
        if key not in REFUSED_FROM or not context.forwarded:
            return None
        if quotas is not self._quotas:
            self._quotas, self._limits = quotas, Limits(KIND, quotas)
        limit: Limit | None = self._limits.of(context.principal.name, context.client_id)
        if limit is None:
            return None
        now_ms = int(now * MS)
        bucket = self._buckets.of(limit.share, now_ms)
        return Permits(bucket, limit.rate, now_ms, may_refuse=context.api_version >= REFUSED_FROM[key])
