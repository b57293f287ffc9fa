"""A seller and a buyer at a market, in Python: every call there is.

    pip install grpcio grpcio-tools
    python3 -m grpc_tools.protoc -I proto --python_out=. --pyi_out=. --grpc_python_out=. \
        proto/kontiki/market/classic/v1/market.proto
    kontiki market serve &
    PYTHONPATH=. python3 crates/apps/market/examples/tour.py 127.0.0.1:50051
"""

import queue
import sys
import uuid
from concurrent import futures

import grpc

from kontiki.market.classic.v1 import market_pb2 as pb
from kontiki.market.classic.v1 import market_pb2_grpc as rpc


class Ear(rpc.ClientServicer):
    """Sellers and buyers listen: the market calls them."""

    def __init__(self) -> None:
        self.heard: queue.Queue[pb.Item] = queue.Queue()
        self.server = grpc.server(futures.ThreadPoolExecutor(max_workers=2))
        rpc.add_ClientServicer_to_server(self, self.server)
        self.address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        self.server.start()

    def NotifyClient(
        self, request: pb.NotifyClientRequest, context: grpc.ServicerContext
    ) -> pb.NotifyClientReply:
        self.heard.put(request.item)
        return pb.NotifyClientReply(status=pb.SUCCESS)

    def next(self) -> pb.Item:
        return self.heard.get(timeout=30)


def main(address: str) -> None:
    market = rpc.MarketStub(grpc.insecure_channel(address))
    seller, buyer = Ear(), Ear()
    me = {"seller_address": seller.address, "uuid": str(uuid.uuid1())}

    # A seller registers once, and puts something on sale.
    assert market.RegisterSeller(pb.RegisterSellerRequest(**me)).status == pb.SUCCESS
    again = market.RegisterSeller(pb.RegisterSellerRequest(**me))
    assert again.status == pb.FAILED, again
    print("refused:", again.reason)
    phone = market.SellItem(
        pb.SellItemRequest(
            product_name="iPhone",
            category=pb.ELECTRONICS,
            quantity=5,
            description="This is iPhone 15.",
            price_cents=500_00,
            **me,
        )
    )
    assert phone.status == pb.SUCCESS, phone.reason

    # A buyer finds it, wishes for it, and hears of a new price.
    found = market.SearchItem(pb.SearchItemRequest(item_name="phone", category=pb.ANY))
    assert phone.item_id in [item.item_id for item in found.items]
    wish = pb.AddToWishListRequest(item_id=phone.item_id, buyer_address=buyer.address)
    assert market.AddToWishList(wish).status == pb.SUCCESS
    update = pb.UpdateItemRequest(
        item_id=phone.item_id, price_cents=450_00, quantity=3, **me
    )
    assert market.UpdateItem(update).status == pb.SUCCESS
    news = buyer.next()
    assert (news.price_cents, news.quantity) == (450_00, 3)

    # The seller hears of every purchase. No buyer can take more than there is.
    def buy(quantity: int) -> pb.BuyItemReply:
        return market.BuyItem(
            pb.BuyItemRequest(
                item_id=phone.item_id, quantity=quantity, buyer_address=buyer.address
            )
        )

    assert buy(4).status == pb.FAILED
    assert buy(-1).status == pb.FAILED
    assert buy(3).status == pb.SUCCESS
    assert seller.next().quantity == 0

    # Stars are 1 to 5, and once.
    def rate(stars: int) -> pb.RateItemReply:
        return market.RateItem(
            pb.RateItemRequest(
                item_id=phone.item_id, buyer_address=buyer.address, stars=stars
            )
        )

    assert rate(6).status == pb.FAILED
    assert rate(4).status == pb.SUCCESS
    assert rate(4).status == pb.FAILED
    mine = market.DisplaySellerItems(pb.DisplaySellerItemsRequest(**me))
    assert [(item.rating, item.ratings) for item in mine.items] == [(4.0, 1)]

    # A client that cannot be called back asks for a stream, from the last number that is known.
    stream = market.Notifications(pb.NotificationsRequest(address=buyer.address, after=0))
    first = next(stream)
    assert (first.number, first.item.price_cents) == (1, 450_00)
    stream.cancel()

    delete = pb.DeleteItemRequest(item_id=phone.item_id, **me)
    assert market.DeleteItem(delete).status == pb.SUCCESS
    assert market.DeleteItem(delete).status == pb.FAILED
    print("done: sold 3 phones")


if __name__ == "__main__":
    main(sys.argv[1] if len(sys.argv) > 1 else "127.0.0.1:50051")
