"""Storage and comparison of drill results.

Example, with `html` from kbootstrap.drills.reports.page, `kept` and `of_run` from `kept`, and the rest from `history`:

    page = html(of_run(drills_folder("demo"), "latest"))
    together(histories(kept(drills_folder("demo"))), Rates(each=4)).nines
"""
