"""Tests the dashboard's login in clusters that have client certificates: behind nginx, and beside other clients."""

import pytest

from tests.clients.xds.programs import Programs, bootstrap
from tests.cluster.from_init import from_init
from tests.cluster.proxies import proxy, tls_edits
from tests.cluster.secured import OPTIONAL, PASSWORD, secured
from tests.dashboard.conftest import log_in, visit_with_tls
from tests.support.ports import find_free_ports

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dashboard"), pytest.mark.timeout(300)]


def test_behind_nginx_whose_certificate_names_no_user(browser, tmp_path):
    ports = find_free_ports(2)
    with (
        secured(tmp_path, 3, auth_from_start=True) as cluster,
        cluster.connect(*cluster.of_root) as root,
        proxy("nginx-shipped", cluster, tmp_path, ports, tls_edits(cluster.authority)),
        visit_with_tls(browser, f"127.0.0.1:{ports[1]}") as page,
        root.register("shop", "10.0.0.7", 80, id="shop-1", ttl_s=60),
    ):
        form, user = page.get_by_role("heading", name="Log in"), page.locator(".user")
        page.goto("/#/services/shop")
        log_in(page, "ann", "wrong")
        page.locator(".login").get_by_role("alert").wait_for()
        assert not user.count()
        log_in(page, "ann", PASSWORD)
        page.get_by_text("10.0.0.7:80").wait_for()
        cluster.kill(cluster.leader())
        with root.register("shop", "10.0.0.8", 80, ttl_s=60):
            page.get_by_text("10.0.0.8:80").wait_for()
        page.reload()
        user.get_by_text("ann").wait_for()

        # When a login ends, the page must not fall back to the proxy's name.
        root.change_password("ann", "new")
        log_in(page, "ann", "new")
        page.get_by_role("button", name="Log out").click()
        form.wait_for()

        # A certificate that names a user needs no login, even if that user has no rights.
        root.add_user("nginx")
        page.reload()
        user.get_by_text("nginx").wait_for()
        assert not form.count()


def test_one_cluster_serves_a_certificate_a_password_and_a_token(browser, tmp_path):
    with (
        secured(tmp_path, 3, auth_from_start=True, **OPTIONAL) as cluster,
        cluster.connect(*cluster.of_root) as root,
    ):
        for user, access in (("caller", "read"), ("program", "read-write")):
            root.add_user(user)
            root.add_role(user)
            root.grant_role(user, user)
            root.grant_permission(user, access, "/services/shop/", prefix=True)
        certificate, key = cluster.authority.certify("user", "caller")
        file = bootstrap(
            "--endpoints", cluster.endpoints[0], f"--cert={certificate}", f"--key={key}"
        )
        with (
            cluster.connect(token=root.create_api_token("program").secret) as program,
            Programs("python", program, "shop") as programs,
            visit_with_tls(browser, cluster.endpoints[0]) as page,
        ):

            def register(name):
                _, port = programs.serve(name)
                programs.enter_context(
                    program.register("shop", "127.0.0.1", port, id=name, ttl_s=60)
                )
                page.get_by_text(f"127.0.0.1:{port}").wait_for()

            page.goto("/#/services/shop")
            log_in(page, "ann", PASSWORD)
            register("one")
            caller = programs.caller(file)
            caller.reaches("one")
            cluster.kill(3)
            register("two")
            caller.reaches("one", "two")
            page.get_by_role("button", name="Drain one").click()
            page.get_by_role("dialog").get_by_role("button", name="Drain").click()
            caller.reaches("two")


def test_after_init_a_person_needs_no_certificate_and_changes_her_password(browser, tmp_path):
    with (
        from_init(tmp_path, limits_logins_per_s_max=1000) as cluster,
        cluster.connect() as root,
        visit_with_tls(browser, cluster.endpoints[0]) as page,
        visit_with_tls(browser, cluster.endpoints[1]) as elsewhere,
    ):
        cluster.add_user("ann", "--app shop")
        root.change_password("ann", "first")
        for each in page, elsewhere:
            each.goto("/#/services/shop")
            log_in(each, "ann", "first")
            each.locator(".user").get_by_text("ann").wait_for()
        second_tab = page.context.new_page()
        second_tab.goto("/#/services/shop")
        second_tab.locator(".user").get_by_text("ann").wait_for()

        page.get_by_role("button", name="Password").click()
        dialog = page.get_by_role("dialog")
        for label in ("Old password", "New password", "The same again"):
            dialog.get_by_label(label).fill("mine")
        dialog.get_by_role("button", name="Change").click()
        dialog.get_by_text("the old password is wrong").wait_for()
        dialog.get_by_label("Old password").fill("first")
        dialog.get_by_role("button", name="Change").click()
        page.get_by_text("The password is changed.").wait_for()

        with root.register("shop", "10.0.0.7", 80, ttl_s=60):
            for each in page, second_tab:
                each.get_by_text("10.0.0.7:80").wait_for()
            log_in(elsewhere, "ann", "mine")
            elsewhere.get_by_text("10.0.0.7:80").wait_for()
